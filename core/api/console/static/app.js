// The application shell: sign-in, and routing by URL fragment, such as #bucket?name=photos.
// Each page is a module. Its default export takes the query parameters and returns DOM elements. A page that
// exports live = true is refreshed periodically.

import { finishProviderSignIn, hasScope, session, signInWithLink, signOut } from "./api.js";
import { button, flattenChildren, h, pageHeader, refresh, setChildren, showError, showStatus, timeZone } from "./ui.js";

const refreshInterval = 5000; // ms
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
  renderedScope,
  renderedSecret = session()?.secret;

async function loadPage() {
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
    return { content: await page.default(params), live: page.live };
  } catch (error) {
    if (error.code === "scope_expired" && name !== "files") {
      showError(new Error("An operator's rights end after 12 hours. To use them, sign out and sign in again."));
      history.replaceState(null, "", "#files");
      return loadPage();
    }
    return error.status === 401 ? { content: await signInForm() } : { error, live: true };
  }
}

// showPage loads and renders the current page. It discards the result if a newer load has started since.
async function showPage() {
  const thisLoad = ++latestLoad;
  clearTimeout(timer);
  timer = setTimeout(() => markStale(new Error("The node is responding slowly.")), refreshInterval);
  view.ariaBusy = true;
  const { content, live, error } = await loadPage();
  if (thisLoad !== latestLoad) return;
  // Modules that keep a person's data in memory discard it on this event.
  if (renderedSecret && renderedSecret !== session()?.secret) dispatchEvent(new Event("sessionchange"));
  renderedSecret = session()?.secret;
  clearTimeout(timer);
  if (content || renderedHash !== location.hash) {
    render(content ?? [pageHeader("Failed to load this page")], live);
  }
  markStale(error);
  if (live) timer = setTimeout(autoRefresh, refreshInterval);
  view.ariaBusy = false;
}

// markStale grays out the page and shows the error after a failed refresh. Without an error it undoes both.
function markStale(error) {
  if (error || view.classList.contains("stale")) {
    showError(error && new Error(error.message + "\nThe data shown may be out of date."));
  }
  view.classList.toggle("stale", Boolean(error));
}

// autoRefresh reloads a live page, postponing the reload while the tab is hidden or a dialog is open.
function autoRefresh() {
  if (document.hidden || document.querySelector("dialog")) timer = setTimeout(autoRefresh, 500);
  else showPage();
}

// render replaces the page's content and preserves the keyboard focus. The unchanged parts of a live page are
// kept, so that a refresh does not clear selected text.
function render(content, live) {
  const samePage = renderedHash === location.hash,
    focus = focusableElements().indexOf(document.activeElement);
  const parts = flattenChildren([content]),
    old = [...view.children];
  if (live && samePage && parts.length === old.length)
    parts.forEach((p, i) => p.isEqualNode(old[i]) || old[i].replaceWith(p));
  else setChildren(view, parts);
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

addEventListener("refresh", showPage);
addEventListener("click", () => showStatus(""));
addEventListener("hashchange", () => {
  for (const open of document.querySelectorAll("dialog")) open.close();
  renderedHash = null;
  showError(null);
  showStatus("");
  showPage();
});
showPage();
