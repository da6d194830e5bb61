// The parts of forms that ask for a password.

import { capitalize, field, h, runAction, setChildren } from "./ui.js";

// actionForm passes the values of its fields to run. It shows an error next to the button, because the top of the
// page is out of sight while the keyboard of a phone is open.
export function actionForm(submitLabel, run, ...content) {
  const submit = h("button.primary", submitLabel),
    alert = h("p", { role: "alert" });
  const onsubmit = event => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    setChildren(alert);
    runAction(submit, () => run(values).catch(error => setChildren(alert, capitalize(error.message))));
  };
  return h("form.stack", { onsubmit }, content, alert, submit);
}

// passwordField has a button that reveals the password, which is easier on a phone than typing it twice.
export function passwordField(label, name, attributes) {
  const labeled = field(label, name, { type: "password", spellcheck: "false", autocorrect: "off", ...attributes }),
    input = labeled.querySelector("input");
  const onclick = event => {
    input.type = input.type === "password" ? "text" : "password";
    setChildren(event.target, input.type === "password" ? "Show" : "Hide");
  };
  return h("div.password", labeled, h("button", { type: "button", onclick }, "Show"));
}

export const newPasswordField = () => [
  passwordField("New password", "password", { autocomplete: "new-password", minlength: 10 }),
  h("small", "At least 10 characters. Four unrelated words make a good password."),
];
