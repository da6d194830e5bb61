// The components of a bucket's settings page. The settings themselves are in the settings-*.js modules, each marked
// with its name in a comment, which a test compares with the settings of the store.

import { callAPI, get, hasScope, path } from "./api.js";
import { button, field, formDialog, h } from "./ui.js";

export const updateBucket = (b, method, suffix, body) => callAPI(method, path`buckets/${b.name}` + suffix, body);

// settingDialog opens a form that saves only what was edited. renderFields(bucket) returns its fields. run gets their
// values, in which each field that was left alone has what the bucket has by then, and that bucket.
export function settingDialog(b, heading, renderFields, { run, ...options }) {
  const valuesOf = bucket => Object.fromEntries(new FormData(h("form", renderFields(bucket))));
  formDialog(heading, renderFields(b), {
    submitLabel: "Save",
    ...options,
    async run(typed) {
      const current = await get(path`buckets/${b.name}`);
      if (current.id !== b.id) throw new Error(`The bucket ${b.name} has been deleted, and another has its name now.`);
      const shown = valuesOf(b),
        values = valuesOf(current);
      for (const name in { ...shown, ...typed }) if (typed[name] !== shown[name]) values[name] = typed[name];
      return run(values, current);
    },
  });
}

// setting renders a setting's name and purpose, its current value, and the actions that change it.
export const setting = (name, purpose, value, ...actions) =>
  h(
    "div.setting",
    { role: "group", "aria-label": name },
    h("div", h("h3", name), h("small", purpose)),
    h("div.value", value),
    h("div.row.end", actions),
  );

// action renders a button if the session has the scope that the action requires.
export const action = (text, run, scope = "keys") => hasScope(scope) && button(text, run, "link");

// adminNotice explains why a setting has no actions in a session that can change the other settings.
export const adminNotice = () =>
  hasScope("keys") &&
  !hasScope("admin") &&
  h("small", "To change this, sign in with ", h("code", "granary console --scope admin"));

// items renders the rules of a setting from [description, ...actions] entries, or the placeholder if there are none.
export const items = (list, placeholder) =>
  list.length ? list.map(([text, ...actions]) => h("div.item", h("div", text), h("div.row", actions))) : placeholder;

// confirmChange opens a dialog without fields.
export const confirmChange = (heading, text, submitLabel, cliCommand, run) =>
  formDialog(heading, h("p", text), { submitLabel, cliCommand: () => cliCommand, run });

export const optionalField = (label, name, value, attributes) =>
  field(label, name, { required: false, value, ...attributes });
export const numberField = (label, name, value, attributes) =>
  optionalField(label, name, value || null, { type: "number", min: 1, ...attributes });

// flag returns a command-line flag with its value, or nothing if the value is empty.
export const flag = (name, value, unit = "") => value && ["--" + name, value + unit];

// folderPrefix returns the key prefix of a folder name. Without the final slash, "web" would also match "web-drafts".
export const folderPrefix = name => name.trim().replace(/^\/+/, "").replace(/[^/]$/, "$&/");

// readFolder refuses text such as "/", which would stand for the whole bucket without saying so.
export function readFolder(text) {
  if (text && !folderPrefix(text)) throw new Error("Folder needs the name of a folder, such as photos.");
  return folderPrefix(text);
}

export const describePrefix = prefix => (prefix ? h("code", prefix) : "the whole bucket");
export const splitList = text => text.split(/[\s,]+/).filter(Boolean);

// transitionClasses lists the storage classes to which a lifecycle rule can move objects.
export const transitionClasses = [
  "STANDARD_IA",
  "INTELLIGENT_TIERING",
  "ONEZONE_IA",
  "GLACIER_IR",
  "GLACIER",
  "DEEP_ARCHIVE",
];
