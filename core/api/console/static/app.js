// The application shell: sign-in, and routing by URL fragment, such as #bucket?name=photos.
// Each page is a module. Its default export takes the query parameters and returns DOM elements. Every
// page is loaded again periodically, with true as the second argument, and the elements that have changed are replaced.
// An element with the attribute data-snapshot suspends that, for a list that is too long to load repeatedly.

import { finishProviderSignIn, hasScope, session, signInWithLink, signOut } from "./api.js";
import {
  button,
  capitalize,
  flattenChildren,
  h,
  link,
  pageHeader,
  refresh,
  setChildren,
  showError,
  showStatus,
  timeZone,
} from "./ui.js";

const refreshInterval = 5000; // ms
const idleFactor = 4; // a page that loads slowly waits this many times as long before the next load
const parentPages = new Map([
  ["bucket", "buckets"],
  ["key", "keys"],
  ["trash", "files"],
]);
const view = document.getElementById("page"),
  menu = document.querySelector("nav"),
  menuToggle = document.getElementById("menu-toggle");
const focusableElements = () => [...view.querySelectorAll("h1, a, button, input, summary")];
let latestLoad = 0,
  timer,
  renderedHash,
  renderedMarkup = [],
  renderedScope,
  renderedSecret = session()?.secret;

async function loadPage(isPeriodic) {
  let [name, query] = location.hash.slice(1).split("?");
  const params = Object.fromEntries(new URLSearchParams(query));
  if (name === "sign-in") {
    history.replaceState(null, "", "#overview");
    await signInWithLink(params.code).catch(showError);
  }
  const callback = new URLSearchParams(location.search);
  if (callback.has("state")) {
    history.replaceState(null, "", "/");
    await finishProviderSignIn(callback).catch(showError);
  }
  if (name === "invitation") return { content: await invitationForm(params.token) };
  if (!session()) return { content: await signInForm() };
  for (const a of menu.children) a.hidden = "personal" in a.dataset ? !session().user : !hasScope("read");
  const available = [...menu.children].filter(a => !a.hidden).map(a => a.hash.slice(1));
  if (!available.includes(parentPages.get(name) ?? name)) name = available[0];
  for (const a of menu.children)
    a.ariaCurrent = a.hash === "#" + (parentPages.get(name) ?? name) ? "page" : null;
  try {
    const page = await import(`./${name}.js`);
    return { content: await page.default(params, isPeriodic), live: true };
  } catch (error) {
    if (error.code === "scope_expired" && name !== "files") {
      showError(new Error("An operator's rights end after 12 hours. To use them, sign out and sign in again."));
      history.replaceState(null, "", "#files");
      return loadPage();
    }
    if (error.status === 404) return { content: notFoundPage(error, parentPages.get(name)), live: true };
    if (error.status !== 401) return { error, live: true };
    showError(error);
    showStatus("");
    return { content: await signInForm() };
  }
}

// The second line of an error is advice for the command line.
const notFoundPage = (error, parent = "") => [
  pageHeader("Not found"),
  h("p.empty", capitalize(error.message.split("\n")[0]), ". It may have been deleted. ", link("#" + parent, "Go back")),
];

// showPage loads and renders the current page. It discards the result if a newer load has started since.
async function showPage(isPeriodic) {
  const thisLoad = ++latestLoad,
    start = performance.now();
  clearTimeout(timer);
  if (!isPeriodic) view.ariaBusy = true;
  timer = setTimeout(() => markStale(new Error("The node is responding slowly.")), refreshInterval);
  const { content, live, error } = await loadPage(isPeriodic);
  if (thisLoad !== latestLoad) return;
  // Modules that keep a person's data in memory discard it on this event.
  if (renderedSecret && renderedSecret !== session()?.secret) dispatchEvent(new Event("sessionchange"));
  renderedSecret = session()?.secret;
  clearTimeout(timer);
  const wouldInterrupt = isPeriodic && live && isInUse();
  if ((content && !wouldInterrupt) || renderedHash !== location.hash) {
    render(content ?? [pageHeader("Failed to load this page")], isPeriodic && live);
  }
  markStale(error);
  const pause = error ? 0 : idleFactor * (performance.now() - start);
  if (live) timer = setTimeout(autoRefresh, Math.max(refreshInterval, pause));
  view.ariaBusy = false;
}

// markStale grays out the page and shows the error after a failed refresh. Without an error it undoes both.
function markStale(error) {
  if (error || view.classList.contains("stale")) {
    showError(error && new Error(error.message + "\nThe data shown may be out of date."));
  }
  view.classList.toggle("stale", Boolean(error));
}

// isInUse reports whether the person is in a dialog or a menu, is typing, or is dragging files.
const isInUse = () =>
  Boolean(document.querySelector("dialog, #page .dragging, #page input:not([type=checkbox]):focus"));

// autoRefresh loads the page again, as soon as somebody can see it and that does not disturb them.
function autoRefresh() {
  if (document.hidden || isInUse() || view.querySelector("[data-snapshot]")) timer = setTimeout(autoRefresh, 500);
  else showPage(true);
}

// render replaces the page's content and preserves the keyboard focus. With keepsUnchanged, a part stays if it would
// be rendered as before, and with it any selected text, unfolded details and thumbnails. A part whose markup
// depends on scrolling has a method describeState, whose result is compared instead.
function render(content, keepsUnchanged) {
  const samePage = renderedHash === location.hash,
    focus = focusableElements().indexOf(document.activeElement);
  const parts = flattenChildren([content]),
    markup = parts.map(p => p.outerHTML),
    old = [...view.children];
  const isUnchanged = (part, i) =>
    part.describeState ? part.describeState() === old[i].describeState?.() : markup[i] === renderedMarkup[i];
  if (keepsUnchanged && samePage && parts.length === old.length)
    parts.forEach((p, i) => isUnchanged(p, i) || old[i].replaceWith(p));
  else setChildren(view, parts);
  renderedMarkup = markup;
  const current = !location.hash.startsWith("#invitation") && session();
  if (!samePage || menu.hidden === Boolean(current) || renderedScope !== current?.scope) {
    setChildren(
      document.getElementById("session"),
      current && [
        current.scope && h("small.zone", "Times in " + timeZone),
        current.user && h("small", current.user.replace("user/", "")),
        current.scope && h("small", "Scope: " + current.scope),
        current.scopeExpired && h("small", "Scope: expired"),
        button("Sign out", requestSignOut, "link"),
      ],
    );
  }
  menu.hidden = menuToggle.hidden = !current;
  renderedHash = location.hash;
  renderedScope = current?.scope;
  document.title = view.querySelector("h1").textContent + " · granary";
  focusableElements()[samePage ? focus : 0]?.focus({ preventScroll: true });
  if (!samePage) scrollTo(0, 0);
}

// Any module can prevent signing out, as it can prevent leaving the page.
const requestSignOut = () =>
  dispatchEvent(new Event("beforesignout", { cancelable: true })) && signOut().finally(refresh);

// These pages are loaded on demand, because most visits already have a session.
const signInForm = async () => (await import("./sign-in.js")).signInPage();
const invitationForm = async token => (await import("./sign-in.js")).invitationPage(token);

// On a phone, the navigation is folded away.
menuToggle.onclick = () => (menuToggle.ariaExpanded = menuToggle.ariaExpanded !== "true");
for (const part of [menu, document.getElementById("session")]) {
  part.addEventListener("click", () => (menuToggle.ariaExpanded = false));
}

addEventListener("refresh", () => showPage());
addEventListener("click", () => showStatus(""));
addEventListener("hashchange", () => {
  for (const open of document.querySelectorAll("dialog")) open.close();
  renderedHash = null;
  showError(null);
  showStatus("");
  showPage();
});
showPage();
