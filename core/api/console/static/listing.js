// Long lists of files. S3 lists in the order of bytes, so any other order needs the whole folder in the browser.

const nameCollator = new Intl.Collator(undefined, { numeric: true });

// compareNames orders names as people expect: in any case, and Scan 2 before Scan 10. The extension counts last, so
// that Scan.pdf comes before Scan 2.pdf.
export function compareNames(a, b) {
  const stem = name => name.replace(/(?<=.)\.[a-z]\w{0,4}$/i, "");
  return nameCollator.compare(stem(a), stem(b)) || nameCollator.compare(a, b);
}

// formatFileSize is for people who do not think in bytes: its smallest unit is the kilobyte.
export function formatFileSize(bytes) {
  if (bytes <= 999_000) return Math.ceil(bytes / 1000) + " KB";
  const power = Math.max(2, Math.floor(Math.log10(bytes) / 3));
  return `${(bytes / 1000 ** power).toFixed(1)} ${" KMGTP"[power]}B`;
}

const entriesPerLoad = 10_000,
  entriesPerScroll = 100;

// Listing collects the entries of an asynchronous iterator in the background. The iterator can yield null to report
// progress without an entry, which lets stop take effect. onChange is called soon after any field has changed.
export class Listing {
  entries = [];
  state = "paused"; // or loading, complete or failed
  error;
  #source;
  #onChange;
  #timer;
  #reading = Promise.resolve();

  constructor(source, onChange) {
    this.#source = source;
    this.#onChange = onChange;
  }

  // load reads count further entries, and resolves when the state is no longer "loading".
  load(count = entriesPerLoad) {
    this.#setState("loading");
    const end = this.entries.length + count;
    // After a stop, the previous call may still be waiting for a response.
    return (this.#reading = this.#reading.then(() => this.#read(end)));
  }

  stop() {
    if (this.state === "loading") this.#setState("paused");
  }

  async #read(end) {
    try {
      while (this.state === "loading") {
        const { value, done } = await this.#source.next();
        if (value) this.entries.push(value);
        this.#setState(done ? "complete" : this.entries.length >= end ? "paused" : this.state);
      }
    } catch (error) {
      this.error = error;
      this.#setState("failed");
    }
  }

  #setState(state) {
    this.state = state;
    this.#timer ??= setTimeout(() => {
      this.#timer = null;
      this.#onChange();
    });
  }
}

// ScrollingList creates the elements of a list only as the user scrolls toward them.
export class ScrollingList {
  #entries = [];
  #elements = new Map(); // by entry

  // render(entry) returns an entry's element, and parentOf(entry) the element to hold it. The button more must follow
  // the list. It presses itself when it comes near the screen. count is the number of entries to show at first.
  constructor({ render, parentOf, more, count = entriesPerScroll }) {
    Object.assign(this, { render, parentOf, more, count });
    const showMore = () => {
      this.count += entriesPerScroll;
      this.show(this.#entries);
    };
    more.onclick = showMore;
    this.observer = new IntersectionObserver(changes => changes.at(-1).isIntersecting && showMore(), {
      rootMargin: "800px",
    });
  }

  // show leaves the elements that are already in order where they are, so that they keep the keyboard focus.
  show(entries) {
    this.#entries = entries;
    const elements = new Map(),
      lastChildren = new Map();
    for (const entry of entries.slice(0, this.count)) {
      const element = this.#elements.get(entry) ?? this.render(entry),
        parent = this.parentOf(entry),
        next = lastChildren.has(parent) ? lastChildren.get(parent).nextSibling : parent.firstChild;
      if (next !== element) parent.insertBefore(element, next);
      lastChildren.set(parent, element);
      elements.set(entry, element);
    }
    for (const [entry, element] of this.#elements) if (!elements.has(entry)) element.remove();
    this.#elements = elements;

    // Observing anew reports the button's position again, in case it is still near the screen.
    this.more.hidden = entries.length <= this.count;
    this.observer.disconnect();
    if (!this.more.hidden) this.observer.observe(this.more);
  }
}
