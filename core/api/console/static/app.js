// The frame: it signs in, and shows the page that the address names, as in #bucket?name=photos.
// A page is a module. Its default export gets the parameters and returns elements. With live it is renewed.

import { session, signOut, useLink, useToken } from "./api.js";
import { attempt, button, command, complain, field, fill, h, nodes, refresh, say, title } from "./ui.js";

const liveEvery = 5000; // ms
const parents = new Map([
  ["bucket", "buckets"],
  ["key", "keys"],
]);
const view = document.getElementById("page"),
  menu = document.querySelector("nav");
const controls = () => [...view.querySelectorAll("h1, a, button, input")];
let latest = 0,
  timer,
  shown;

async function load() {
  let [name, query] = location.hash.slice(1).split("?");
  const params = Object.fromEntries(new URLSearchParams(query));
  if (name === "sign-in") {
    history.replaceState(null, "", "#overview");
    await useLink(params.code).catch(complain);
  }
  if (!parents.has(name) && ![...menu.children].some(a => a.hash === "#" + name)) name = "overview";
  for (const a of menu.children) a.ariaCurrent = a.hash === "#" + (parents.get(name) ?? name) ? "page" : null;
  if (!session()) return { content: signIn() };
  try {
    const page = await import(`./${name}.js`);
    return { content: await page.default(params), live: page.live };
  } catch (error) {
    return error.status === 401 ? { content: signIn() } : { error, live: true };
  }
}

// show draws the page. An answer that a newer request has overtaken is dropped.
async function show() {
  const turn = ++latest;
  clearTimeout(timer);
  timer = setTimeout(() => markStale(new Error("The node takes long to answer.")), liveEvery);
  view.ariaBusy = true;
  const { content, live, error } = await load();
  if (turn !== latest) return;
  clearTimeout(timer);
  if (content || shown !== location.hash) draw(content ?? [title("This page cannot be shown")]);
  markStale(error);
  if (live) timer = setTimeout(renew, liveEvery);
  view.ariaBusy = false;
}

// markStale keeps an old answer from passing for a new one.
function markStale(error) {
  if (error || view.classList.contains("stale")) {
    complain(error && new Error(error.message + "\nWhat you see may be out of date."));
  }
  view.classList.toggle("stale", Boolean(error));
}

// renew shows the page again, unless nobody looks at it, or a dialog is open.
function renew() {
  if (document.hidden || document.querySelector("dialog")) timer = setTimeout(renew, 500);
  else show();
}

// draw replaces the page, and keeps the keyboard's place in it.
function draw(content) {
  const same = shown === location.hash,
    focus = controls().indexOf(document.activeElement);
  const parts = nodes(content),
    old = [...view.children];
  if (same && parts.length === old.length)
    parts.forEach((p, i) => p.isEqualNode(old[i]) || old[i].replaceWith(p));
  else fill(view, parts);
  const scope = session()?.scope;
  if (!same || menu.hidden === Boolean(scope)) {
    fill(
      document.getElementById("session"),
      scope && [h("small", "Scope: " + scope), button("Sign out", () => signOut().finally(refresh), "link")],
    );
  }
  menu.hidden = !scope;
  shown = location.hash;
  document.title = view.querySelector("h1").textContent + " · granary";
  controls()[same ? focus : 0]?.focus({ preventScroll: true });
  if (!same) scrollTo(0, 0);
}

function signIn() {
  const submit = h("button.primary", "Sign in");
  const onsubmit = event => {
    event.preventDefault();
    attempt(submit, () => useToken(event.target.elements.token.value.trim()).then(refresh));
  };
  return [
    title("Sign in"),
    h(
      "div.card.narrow",
      h("h2", "With a link"),
      h("p", "Run this on the node's machine, and open the link that it prints."),
      command`sudo granary console`,
    ),
    h(
      "form.card.narrow",
      { onsubmit },
      h("h2", "With a token"),
      field("Token", "token", { type: "password", autocomplete: "current-password" }),
      command`granary token create phone --scope read --expires 90d`,
      h("div", submit),
    ),
  ];
}

addEventListener("refresh", show);
addEventListener("click", () => say(""));
addEventListener("hashchange", () => {
  for (const open of document.querySelectorAll("dialog")) open.close();
  shown = null;
  complain(null);
  say("");
  show();
});
show();
