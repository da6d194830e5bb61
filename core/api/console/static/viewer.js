// A full-screen viewer for images, video and audio. Files are loaded only into img, video and audio elements, never
// as documents, so they cannot run scripts.

// mediaKind returns "image", "video" or "audio" for the name of a file that the viewer can show.
export function mediaKind(name) {
  if (/\.(avif|bmp|gif|hei[cf]|jpe?g|png|webp)$/i.test(name)) return "image";
  if (/\.(m4v|mkv|mov|mp4|ogv|webm)$/i.test(name)) return "video";
  if (/\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i.test(name)) return "audio";
}

// closeOnBack gives an open dialog an entry in the history, so that the browser's Back button closes it and stays on
// the page. Every other way of closing it goes back too, or the entry would be left over.
export function closeOnBack(modal) {
  const close = modal.close.bind(modal);
  let leaving = false;
  modal.close = () => {
    if (!leaving) history.back();
    leaving = true;
  };
  modal.addEventListener("cancel", event => {
    event.preventDefault();
    modal.close();
  });
  const onPopState = () => {
    leaving = true;
    close();
  };
  addEventListener("popstate", onPopState, { once: true });
  history.pushState(history.state, "");
}

// openViewer shows items[index], and lets the user step through the other items. Each item has a name for which
// mediaKind is defined. url(item) resolves to a newly presigned URL, and download(item) saves the file.
export function openViewer({ items, index, url, download }) {
  new Viewer(items, url, download).show(index);
}

class Viewer {
  constructor(items, url, download) {
    Object.assign(this, { items, url });
    const add = (parent, tag, properties) => parent.appendChild(Object.assign(document.createElement(tag), properties));
    const modal = add(document.body, "dialog", { className: "viewer", ariaLabel: "Viewer" }),
      top = add(modal, "div", { className: "viewer-bar" });
    this.title = add(top, "h2", { ariaLive: "polite" });
    add(top, "button", { textContent: "Download" }).onclick = () =>
      Promise.resolve(download(items[this.index])).catch(error => this.showMessage(error.message));
    add(top, "button", { textContent: "Close", autofocus: true, onclick: () => modal.close() });
    this.stage = add(modal, "div", { className: "viewer-stage" });
    this.message = add(this.stage, "p", { role: "status" });
    const bottom = add(modal, "div", { className: "viewer-bar" });
    this.previous = add(bottom, "button", { textContent: "Previous", onclick: () => this.show(this.index - 1) });
    this.position = add(bottom, "span");
    this.next = add(bottom, "button", { textContent: "Next", onclick: () => this.show(this.index + 1) });

    modal.onkeydown = event => this.handleKey(event);
    modal.onclose = () => {
      this.removeMedia();
      modal.remove();
    };
    this.listenForSwipes();
    modal.showModal();
    closeOnBack(modal);
  }

  handleKey(event) {
    // A player that has the focus uses the same keys for seeking.
    if (event.target === this.media || event.altKey || event.ctrlKey || event.metaKey) return;
    const targets = { ArrowLeft: this.index - 1, ArrowRight: this.index + 1, Home: 0, End: this.items.length - 1 };
    if (!(event.key in targets)) return;
    event.preventDefault();
    this.show(targets[event.key]);
  }

  // listenForSwipes ignores the gestures that zoom, that pan a zoomed image, or that operate a player.
  listenForSwipes() {
    const distanceMin = 50; // pixels
    let start;
    const begin = ({ touches, target }) =>
      (start = touches.length === 1 && visualViewport.scale < 1.05 && !target.controls && touches[0]);
    this.stage.addEventListener("touchstart", begin, { passive: true });
    this.stage.addEventListener("touchend", ({ changedTouches: [end] }) => {
      if (!start) return;
      const right = end.clientX - start.clientX,
        down = end.clientY - start.clientY;
      if (Math.abs(right) > Math.max(distanceMin, Math.abs(down))) this.show(this.index - Math.sign(right));
    });
  }

  showMessage(text) {
    this.message.textContent = text;
  }

  // removeMedia also ends the download, which a detached element would continue.
  removeMedia() {
    if (this.media === document.activeElement) this.next.focus();
    this.media?.remove();
    this.media?.removeAttribute("src");
    this.media?.load?.();
    this.media = null;
  }

  show(index) {
    const item = this.items[index];
    if (!item || index === this.index) return;
    this.index = index;
    this.title.textContent = item.name;
    this.position.textContent = `${index + 1} of ${this.items.length}`;
    // The attribute "disabled" would take the keyboard focus away.
    this.previous.ariaDisabled = index === 0;
    this.next.ariaDisabled = index === this.items.length - 1;

    this.removeMedia();
    const kind = mediaKind(item.name),
      media = (this.media = document.createElement(kind === "image" ? "img" : kind));
    this.stage.prepend(media);
    this.showMessage("Loading…");
    if (kind === "image") this.loadImage(media, item);
    else this.loadPlayer(media, item);
  }

  showFailure(media) {
    if (media !== this.media) return;
    this.removeMedia();
    this.showMessage("This file cannot be shown here. Download it to open it with an app.");
  }

  async loadImage(image, item) {
    image.onload = () => image === this.media && this.showMessage("");
    image.onerror = () => this.showFailure(image);
    try {
      const src = await this.url(item);
      // The user may have moved on in the meantime.
      if (image === this.media) Object.assign(image, { src, alt: item.name });
    } catch (error) {
      if (image === this.media) this.showMessage(error.message);
    }
  }

  // loadPlayer keeps a player supplied with a valid URL. A player requests byte ranges for as long as it is open,
  // which can be much longer than a presigned URL lasts.
  loadPlayer(player, item) {
    Object.assign(player, { controls: true, playsInline: true, preload: "metadata", ariaLabel: item.name });
    let expires = Infinity,
      signing = false,
      resume, // the state to restore once the new URL has loaded
      failedAt;
    const renew = async () => {
      if (signing || player !== this.media) return;
      signing = true;
      const now = Date.now();
      try {
        const url = await this.url(item);
        if (player !== this.media) return;
        // The state is read only now, because the user may have kept dragging the slider.
        resume ??= { time: player.currentTime, rate: player.playbackRate, playing: !player.paused };
        player.src = url;
        expires = now + 0.9 * 1000 * (new URL(player.src).searchParams.get("X-Amz-Expires") ?? Infinity);
      } catch (error) {
        if (player === this.media) this.showMessage(error.message);
      } finally {
        signing = false;
      }
    };
    player.onloadedmetadata = () => {
      this.showMessage("");
      if (resume.time) player.currentTime = resume.time;
      player.playbackRate = resume.rate;
      if (resume.playing) player.play().catch(() => {}); // if the browser refuses, the player shows as paused
      resume = null;
    };

    // A browser may retry a refused range for a long time before it reports an error, so an expired URL is replaced
    // as soon as the player needs data. An error also gets one new URL, unless it recurs at the same position.
    player.onseeking = player.onplay = player.onwaiting = () => Date.now() > expires && renew();
    player.onerror = () => {
      const time = resume?.time ?? player.currentTime;
      if (Math.abs(time - failedAt) < 1 && Date.now() < expires) return this.showFailure(player);
      failedAt = time;
      renew();
    };
    renew();
  }
}
