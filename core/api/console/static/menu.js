// Menus. A menu is a modal dialog, so that a tap beside it closes it without activating what lies below.

import { icon } from "./icons.js";
import { h, runAction } from "./ui.js";

// menuButton returns a button with an icon that opens a menu. items returns a list of [label, action, kind], in which
// falsy entries are ignored. The kind "apart" draws a line above an item, and "chosen" marks the current choice.
export function menuButton(iconName, label, items, heading = label) {
  const onclick = () => openMenu(opener, heading, items().filter(Boolean)),
    opener = h("button.quiet", { type: "button", "aria-label": label, "aria-haspopup": "menu", onclick });
  opener.append(icon(iconName));
  return opener;
}

function openMenu(opener, heading, items) {
  const controls = items.map(([label, action, kind = "usual"]) => {
    const onclick = () => {
      close();
      runAction(opener, action);
    };
    const attributes = { role: "menuitem", "aria-current": kind === "chosen", onclick };
    return h("button." + kind, attributes, label, kind === "chosen" && icon("check"));
  });
  const menu = h("div", { role: "menu", "aria-label": heading }, controls),
    modal = h("dialog.menu", { "aria-label": heading }, h("small", heading), menu);
  const close = () => {
    modal.close();
    modal.remove();
  };
  modal.onclose = close;
  modal.onclick = event => event.target === modal && close();
  modal.onkeydown = event => {
    const current = controls.indexOf(document.activeElement),
      next = { ArrowDown: current + 1, ArrowUp: current - 1, Home: 0, End: -1 }[event.key];
    if (event.key === "Tab") close();
    if (next === undefined) return;
    event.preventDefault();
    controls.at(next % controls.length).focus();
  };
  document.body.append(modal);
  modal.showModal();

  // The menu opens downward if it fits. On a phone, the style sheet puts it at the bottom of the screen instead.
  const { top, bottom, right } = opener.getBoundingClientRect(),
    { offsetWidth: width, offsetHeight: height } = modal,
    fitsBelow = bottom + height + 8 < innerHeight;
  modal.style.setProperty("--left", Math.max(8, right - width) + "px");
  modal.style.setProperty("--top", Math.max(8, fitsBelow ? bottom + 4 : top - height - 4) + "px");
}
