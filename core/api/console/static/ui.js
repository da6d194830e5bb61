// Shared UI components and formatters. Strings are always inserted as text nodes, never parsed as markup.

import { formatTime } from "./time.js";

// flattenChildren flattens nested arrays and drops falsy entries, so children can be written as `cond && x`.
export const flattenChildren = list => list.flat(Infinity).filter(Boolean);

// h creates a DOM element: h("p.card", {title: "a"}, "text"). The attribute object is optional. Attributes
// that start with "on" are added as event listeners.
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split("."),
    element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "style") Object.assign(element.style, value);
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  element.append(...flattenChildren(children));
  return element;
}

export const setChildren = (element, ...children) => element.replaceChildren(...flattenChildren(children));

// Formatting

export const formatNumber = n => String(n).replace(/\B(?=(\d{3})+$)/g, ",");
export const pluralize = (n, noun) => `${formatNumber(n)} ${noun}${n === 1 ? "" : "s"}`;
export const capitalize = text => text.charAt(0).toUpperCase() + text.slice(1);
export const joinNames = names => new Intl.ListFormat("en-GB").format(names);
export const displayName = item => item.name || item.id.slice(0, 8);

export { formatTime };
export const timeZone = Intl.DateTimeFormat().resolvedOptions().timeZone;

// timeLabel renders a local time, with the exact UTC time as its tooltip.
export function timeLabel(t, options) {
  const utc = new Date(t).toISOString();
  return h("time", { datetime: utc, title: utc }, formatTime(t, options));
}

export function formatSize(bytes) {
  const power = Math.min(5, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return power ? `${(bytes / 1000 ** power).toFixed(1)} ${" KMGTP"[power]}B` : `${Math.round(bytes)} B`;
}

export function formatDuration(seconds) {
  const [unit, name] = [
    [86400, "day"],
    [3600, "hour"],
    [60, "minute"],
  ].find(([n]) => seconds >= 2 * n) ?? [1, "second"];
  return pluralize(Math.ceil(seconds / unit), name);
}

// formatElapsed is like formatDuration for time that has passed, which is rounded down.
export function formatElapsed(seconds) {
  const unit = [86400, 3600, 60].find(n => seconds >= 2 * n) ?? 1;
  return formatDuration(Math.max(0, seconds - (seconds % unit)));
}

// groupByZone returns [zone, nodes] pairs, with zones and nodes in natural name order.
export function groupByZone(list) {
  const zones = new Map(),
    order = n => `${n.zone} ${n.name}`.replace(/\d+/g, d => d.padStart(9, "0"));
  for (const [, n] of list.map(n => [order(n), n]).sort(([a], [b]) => (a < b ? -1 : 1))) {
    zones.set(n.zone, [...(zones.get(n.zone) ?? []), n]);
  }
  return [...zones];
}

// command is a template tag that renders a shell command. Each interpolated value is shell-quoted, and an
// array expands to several arguments.
export function command(texts, ...values) {
  const quote = word => (/^[\w./:=+,@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  const words = values.map(value => flattenChildren([value]).map(quote).join(" "));
  // A line must not break at the hyphens of a flag.
  const parts = String.raw(texts, ...words).trim().split(/( --[a-z-]{1,24})/);
  return h(
    "code.command",
    parts.map((part, i) => (i % 2 ? [" ", h("span.word", part.slice(1))] : part)),
  );
}

// Page components

export const pageHeader = (text, below, ...actions) =>
  h("div.spread", h("div", h("h1", { tabindex: -1 }, text), below), h("div.row", actions));
export const section = (heading, beside, ...content) =>
  h("section", h("div.spread", h("h2", heading), beside), content);
export const link = (href, text) => h("a", { href }, text);
export const badge = (tone, text) => h("span.state." + tone, text);

// bar draws a stacked bar from [tone, fraction] pairs. Screen readers cannot read it, so callers must also
// show its numbers as text.
export const bar = (...parts) =>
  h(
    "span.bar",
    parts.map(([tone, share]) => h("span." + tone, { style: { width: 100 * share + "%" } })),
  );

// table renders rows, or the placeholder text if there are none. An empty heading marks the action column.
export function table(headings, rows, placeholder) {
  if (!rows.length) return h("p.empty", placeholder);
  return h(
    "table",
    h(
      "thead",
      h(
        "tr",
        headings.map(text => h("th", text || h("span.visually-hidden", "Actions"))),
      ),
    ),
    h(
      "tbody",
      rows.map(row =>
        h(
          "tr",
          row.map((cell, i) => h("td", { "data-label": headings[i].textContent ?? headings[i] }, cell)),
        ),
      ),
    ),
  );
}

// pager renders links to the first and next page of a list. from and next are the cursors of the current and
// the next page.
export const pager = (firstPageURL, from, next) =>
  (from || next) &&
  h(
    "p.row.end",
    from && link(firstPageURL, "First page"),
    next && link(`${firstPageURL}&from=${encodeURIComponent(next)}`, "Next page"),
  );

export const searchForm = (label, value, toURL) =>
  h(
    "form.row",
    {
      role: "search",
      onsubmit(event) {
        event.preventDefault();
        location.hash = toURL(event.target.elements.text.value);
      },
    },
    h("input", { type: "search", name: "text", value, placeholder: label, "aria-label": label }),
    h("button", "Search"),
  );

// unreachableNotice names the nodes that are missing from a report of the whole cluster.
export const unreachableNotice = (nodes, subject) =>
  nodes.length &&
  h(
    "div.card",
    badge("warn", `The ${subject} of ${pluralize(nodes.length, "node")} could not be read`),
    [...new Set(nodes.map(n => n.error))].map(error =>
      h("p", `${joinNames(nodes.filter(n => n.error === error).map(displayName))}: ${error}.`),
    ),
  );

// tabs renders links to the views of a page from [label, URL, isCurrent] entries.
export const tabs = (label, ...views) =>
  h(
    "nav.tabs",
    { "aria-label": label },
    views.map(([text, href, current]) => h("a", { href, "aria-current": current && "page" }, text)),
  );

export const scopeNotice = (scope, subject) =>
  h("div", h("small", `${subject} requires scope ${scope}.`), command`granary console --scope ${scope}`);

// whenVisible calls an action once, when an element first comes onto the screen.
export function whenVisible(element, action) {
  const observer = new IntersectionObserver(changes => {
    if (!changes.some(change => change.isIntersecting)) return;
    observer.disconnect();
    action();
  });
  observer.observe(element);
}

// Actions and dialogs

export const refresh = () => dispatchEvent(new Event("refresh"));
export const showStatus = (...content) => setChildren(document.getElementById("status"), content);

export function showError(error) {
  const target = [...document.querySelectorAll("#alert, dialog[open] [role=alert]")].at(-1);
  setChildren(target, error && capitalize(error.message));
}

// runAction runs a control's action and displays any error. It ignores clicks while the action is running.
export async function runAction(control, action) {
  if (control.ariaDisabled) return;
  control.ariaDisabled = true;
  showError(null);
  try {
    await action();
  } catch (error) {
    showError(error);
  }
  control.ariaDisabled = null;
}

export const button = (text, action, kind = "usual") =>
  h("button." + kind, { type: "button", onclick: event => runAction(event.currentTarget, action) }, text);

export const field = (label, name, attributes) =>
  h(
    "label",
    label,
    h("input", { name, required: true, autocomplete: "off", autocapitalize: "none", ...attributes }),
  );
export const checkbox = (label, name, attributes) =>
  h("label.check", h("input", { type: "checkbox", name, ...attributes }), label);
export const dropdown = (label, name, options, selected) =>
  h(
    "label",
    label,
    h(
      "select",
      { name },
      options.map(([value, text]) => h("option", { value, selected: value === selected }, text)),
    ),
  );

// dialog opens a modal dialog and returns its form element.
export function dialog(heading, content, close = "Close", ...actions) {
  const form = h(
    "form.stack",
    h("h2", heading),
    content,
    h("p", { role: "alert" }),
    h(
      "div.row.end",
      button(close, () => modal.close()),
      actions,
    ),
  );
  const modal = h("dialog", { "aria-label": heading, onclose: () => modal.remove() }, form);
  document.body.append(modal);
  modal.showModal();
  return form;
}

// formDialog opens a form or a confirmation prompt. Both callbacks receive the field values: run performs the
// action on submit, and the optional cliCommand returns the equivalent command line. The page is refreshed even
// if the action fails, because it may have been carried out in part. It returns the dialog element.
//
// While run works, the dialog can be canceled only if undo is given. The result of run goes to undo in that case, and
// otherwise to show.
/** @type {(heading: string, content: unknown, options: {run: Function, [name: string]: any}) => HTMLElement} */
export function formDialog(heading, content, { submitLabel, kind = "primary", cliCommand, run, show, undo }) {
  const line = h("div"),
    submit = h("button." + kind, submitLabel);
  const form = dialog(heading, [content, line], "Cancel", submit),
    modal = form.parentElement,
    cancel = submit.previousElementSibling;
  const values = () => Object.fromEntries(new FormData(form));
  const allowCanceling = isAllowed => {
    cancel.disabled = !isAllowed;
    modal.closedBy = isAllowed ? "closerequest" : "none";
  };
  // This is for browsers without closedBy. Unlike a listener, an oncancel that returns false would cancel every Escape.
  modal.addEventListener("cancel", event => cancel.disabled && event.preventDefault());
  form.oninput = () => setChildren(line, cliCommand?.(values()));
  form.oninput();
  form.onsubmit = event => {
    event.preventDefault();
    runAction(submit, async () => {
      allowCanceling(Boolean(undo));
      try {
        const result = await run(values());
        if (undo && !modal.open) return await undo(result);
        modal.close();
        await show?.(result);
      } finally {
        allowCanceling(true);
        refresh();
      }
    });
  };
  return modal;
}

// copyButton copies the text of an element. Pages without HTTPS have no clipboard API, but can copy a selection.
export function copyButton(element, kind) {
  const copy = async () => {
    getSelection().selectAllChildren(element);
    if (navigator.clipboard) await navigator.clipboard.writeText(element.textContent);
    else if (!document.execCommand("copy")) throw new Error("The browser has refused to copy. Copy the selected text.");
    setChildren(control, "Copied");
  };
  const control = button("Copy", copy, kind);
  return control;
}

// copyDialog shows text, such as a secret or a URL, with a button that copies it to the clipboard.
export function copyDialog(heading, note, text, warning) {
  const shown = h("pre", { tabindex: 0 }, text);
  dialog(heading, [h("p", note), shown, warning], "Close", copyButton(shown, "primary"));
}
