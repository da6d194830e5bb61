// The parts that pages are made of. Text only ever becomes text nodes, never markup.

// nodes flattens nested lists of children, and drops those that a condition has left out.
export const nodes = list => list.flat(Infinity).filter(Boolean);

// h makes an element: h("p.card", {title: "a"}, "text"). Attributes are optional, and onclick is a listener.
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split("."),
    element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "style") Object.assign(element.style, value);
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  element.append(...nodes(children));
  return element;
}

export const fill = (element, ...children) => element.replaceChildren(...nodes(children));

// Numbers and words

export const number = n => String(n).replace(/\B(?=(\d{3})+$)/g, ",");
export const count = (n, what) => `${number(n)} ${what}${n === 1 ? "" : "s"}`;
export const capital = text => text.charAt(0).toUpperCase() + text.slice(1);
export const time = t => new Date(t).toISOString().slice(0, 16).replace("T", " ") + " UTC";
export const nameOf = thing => thing.name || thing.id.slice(0, 8);

export function size(bytes) {
  const power = Math.min(5, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return power ? `${(bytes / 1000 ** power).toFixed(1)} ${" KMGTP"[power]}B` : `${Math.round(bytes)} B`;
}

export function parseSize(text) {
  const [, digits, unit, binary] = /^(\d+(?:\.\d+)?) ?(?:([KMGTP])(i)?)?B?$/.exec(text.trim()) ?? [];
  if (!digits) throw new Error(`"${text}" is no size: write one like 500G or 1.5T.`);
  return Math.round(digits * (binary ? 1024 : 1000) ** " KMGTP".indexOf(unit ?? " "));
}

export function duration(seconds) {
  const [unit, name] = [
    [86400, "day"],
    [3600, "hour"],
    [60, "minute"],
  ].find(([n]) => seconds >= 2 * n) ?? [1, "second"];
  return count(Math.ceil(seconds / unit), name);
}

// byZone returns pairs of a zone and its nodes, both ordered by name.
export function byZone(list) {
  const zones = new Map(),
    order = n => `${n.zone} ${n.name}`.replace(/\d+/g, d => d.padStart(9, "0"));
  for (const [, n] of list.map(n => [order(n), n]).sort(([a], [b]) => (a < b ? -1 : 1))) {
    zones.set(n.zone, [...(zones.get(n.zone) ?? []), n]);
  }
  return [...zones];
}

// command is a tag for templates. It shows a command line, in which each value is quoted for the shell. A
// list is several words.
export function command(texts, ...values) {
  const quote = word => (/^[\w./:=+,@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  const words = values.map(value => nodes([value]).map(quote).join(" "));
  return h("code.command", String.raw(texts, ...words).trim());
}

// Parts of pages

export const title = (text, below, ...actions) =>
  h("div.spread", h("div", h("h1", { tabindex: -1 }, text), below), h("div.row", actions));
export const section = (heading, beside, ...content) =>
  h("section", h("div.spread", h("h2", heading), beside), content);
export const link = (href, text) => h("a", { href }, text);
export const state = (tone, text) => h("span.state." + tone, text);

// bar draws parts, each a tone and a share of 1. Its numbers must also be in the text beside it.
export const bar = (...parts) =>
  h(
    "span.bar",
    parts.map(([tone, share]) => h("span." + tone, { style: { width: 100 * share + "%" } })),
  );

// table shows rows, or the text empty. A column without a heading has the buttons.
export function table(headings, rows, empty) {
  if (!rows.length) return h("p.empty", empty);
  return h(
    "table",
    h(
      "thead",
      h(
        "tr",
        headings.map(text => h("th", text || h("span.unseen", "Actions"))),
      ),
    ),
    h(
      "tbody",
      rows.map(row =>
        h(
          "tr",
          row.map((cell, i) => h("td", { "data-label": headings[i] }, cell)),
        ),
      ),
    ),
  );
}

// pager links to the first and the next page of a list. here is the address of the first.
export const pager = (here, from, next) =>
  (from || next) &&
  h(
    "p.row.end",
    from && link(here, "First page"),
    next && link(`${here}&from=${encodeURIComponent(next)}`, "Next page"),
  );

export const search = (label, value, address) =>
  h(
    "form.row",
    {
      role: "search",
      onsubmit(event) {
        event.preventDefault();
        location.hash = address(event.target.elements.text.value);
      },
    },
    h("input", { type: "search", name: "text", value, placeholder: label, "aria-label": label }),
    h("button", "Find"),
  );

export const needs = (scope, what) =>
  h("div", h("small", `${what} needs the scope ${scope}.`), command`granary console --scope ${scope}`);

// Actions

export const refresh = () => dispatchEvent(new Event("refresh"));
export const say = text => fill(document.getElementById("status"), text);

export function complain(error) {
  const place = [...document.querySelectorAll("#alert, dialog[open] [role=alert]")].at(-1);
  fill(place, error && capital(error.message));
}

// attempt runs what a control does, once at a time, and shows its error.
export async function attempt(control, action) {
  if (control.ariaDisabled) return;
  control.ariaDisabled = true;
  complain(null);
  try {
    await action();
  } catch (error) {
    complain(error);
  }
  control.ariaDisabled = null;
}

export const button = (text, action, kind = "usual") =>
  h("button." + kind, { type: "button", onclick: event => attempt(event.currentTarget, action) }, text);

export const field = (label, name, attributes) =>
  h(
    "label",
    label,
    h("input", { name, required: true, autocomplete: "off", autocapitalize: "none", ...attributes }),
  );
export const check = (label, name, attributes) =>
  h("label.check", h("input", { type: "checkbox", name, ...attributes }), label);
export const choice = (label, name, options, chosen) =>
  h(
    "label",
    label,
    h(
      "select",
      { name },
      options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
    ),
  );

// dialog shows something above the page, and returns its form.
export function dialog(heading, content, close = "Close", ...actions) {
  const form = h(
    "form.stack",
    h("h2", heading),
    content,
    h("p", { role: "alert" }),
    h(
      "div.row.end",
      button(close, () => box.close()),
      actions,
    ),
  );
  const box = h("dialog", { "aria-label": heading, onclose: () => box.remove() }, form);
  document.body.append(box);
  box.showModal();
  return form;
}

// ask shows a question or a form. run and same get the values of its fields: run acts, and same returns the
// command that does the same.
export function ask(heading, content, { verb, kind = "primary", same, run }) {
  const line = h("div"),
    submit = h("button." + kind, verb);
  const form = dialog(heading, [content, line], "Cancel", submit);
  const values = () => Object.fromEntries(new FormData(form));
  form.oninput = () => fill(line, same(values()));
  form.oninput();
  form.onsubmit = event => {
    event.preventDefault();
    attempt(submit, async () => {
      await run(values());
      form.parentElement.close();
      refresh();
    });
  };
}

// reveal shows a text to take away.
export function reveal(heading, note, text) {
  const copy = button(
    "Copy",
    () => navigator.clipboard.writeText(text).then(() => fill(copy, "Copied")),
    "primary",
  );
  dialog(heading, [h("p", note), h("pre", { tabindex: 0 }, text)], "Close", copy);
}
