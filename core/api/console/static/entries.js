// The rows and tiles of the file browser, and the selection among them.

import { readLevel } from "./access.js";
import { entryActions, parentOf, selectionActions } from "./actions.js";
import { fileDate } from "./dates.js";
import { fileIcon, icon } from "./icons.js";
import { ScrollingList, formatFileSize } from "./listing.js";
import { menuButton } from "./menu.js";
import { thumbnail } from "./preview.js";
import { describeSharing, linksTo } from "./shared.js";
import { badge, button, formatNumber, formatSize, h, link, setChildren, timeLabel, whenVisible } from "./ui.js";
import { mediaKind } from "./viewer.js";

// entryName is the last part of the key. Only operators see the slash that ends a folder's key.
export function entryName({ s3 }, e) {
  const name = e.key.slice(parentOf(e.key).length);
  return (e.folder && !s3.key ? name.slice(0, -1) : name) || "/";
}

// isPicture reports whether the grid shows an entry as a tile.
export const isPicture = e => !e.folder && !e.deleted && ["image", "video"].includes(mediaKind(e.key));

// mark renders a short note after a name.
export const mark = (iconName, text) => h("small.mark", icon(iconName), text);

function entryMarks({ bucket, folder, links }, e) {
  const isMorePublic = readLevel(bucket.public_access, e.key) > readLevel(bucket.public_access, folder),
    own = linksTo(links, e.key);
  return [
    isMorePublic && badge("warn", "public"),
    own.length && mark("link", describeSharing(own)),
  ];
}

// entryDate shows members the file's own date, which takes a request once the row is on the screen.
function entryDate({ s3 }, e) {
  if (s3.key || e.deleted) return timeLabel(e.time);
  const placeholder = h("span", "…");
  whenVisible(placeholder, async () => placeholder.replaceWith(timeLabel(await fileDate(s3, e))));
  return placeholder;
}

// EntryList shows entries as a table. With grid set, photos and videos are tiles below the table instead.
export class EntryList {
  grid = false;
  entries = [];
  #boxes = new Map(); // the checkboxes by key

  // selected is the set of selected keys, which the list modifies. count is the number of entries to render at first.
  constructor(browser, { selected, count }) {
    Object.assign(this, { browser, selected });
    const rows = h("tbody"),
      tiles = h("ul.tiles", { "aria-label": "Photos and videos" }),
      more = h("button", { type: "button" }, "Show more"),
      isTile = e => this.grid && isPicture(e);
    this.scroller = new ScrollingList({
      render: e => (isTile(e) ? this.#renderTile(e) : this.#renderRow(e)),
      parentOf: e => (isTile(e) ? tiles : rows),
      more,
      count,
    });
    this.allBox = h("input.select", { type: "checkbox", "aria-label": "Select all", hidden: Boolean(browser.query) });
    this.allBox.onchange = () => this.#select(this.entries, this.allBox.checked);
    this.bar = h("div.selection", { role: "group", "aria-label": "Selection" });
    this.element = h("div.stack.entries", this.bar, h("table.files", this.#renderHead(), rows), tiles, more);
  }

  show(entries) {
    this.entries = this.grid ? [...entries.filter(e => !isPicture(e)), ...entries.filter(isPicture)] : entries;
    this.scroller.show(this.entries);
    this.#showSelection();
  }

  #renderHead() {
    const { s3, sort, url } = this.browser;
    // The first click shows names from A to Z, but the largest and the newest files first.
    const sortable = (text, first, before) => {
      const reversed = first.startsWith("-") ? first.slice(1) : "-" + first,
        direction = [first, reversed].includes(sort) && (sort.startsWith("-") ? "descending" : "ascending"),
        control = h("a.sort", { href: url({ sort: sort === first ? reversed : first }) }, text);
      return h("th", { "aria-sort": direction }, h("div.entry", before, control));
    };
    return h(
      "thead",
      h(
        "tr",
        sortable("Name", "name", this.allBox),
        // A listing has only the time of the upload, and members see the file's own date.
        s3.key ? sortable("Last modified", "-time") : h("th", "Date"),
        sortable("Size", "-size"),
        h("th", h("span.visually-hidden", "Actions")),
      ),
    );
  }

  #renderRow(e) {
    const { browser } = this,
      { s3, url, query } = browser,
      name = entryName(browser, e),
      parent = parentOf(e.key);
    const opener = e.folder ? link(url({ prefix: e.key, q: "" }), name) : button(name, () => this.#open(e), "link"),
      picture = e.folder || e.deleted ? fileIcon(name, e.folder) : thumbnail(s3, e),
      location = query && link(url({ prefix: parent, q: "" }), "in " + (parent.slice(0, -1) || s3.bucket));
    opener.classList.add("name");
    return h(
      e.deleted ? "tr.deleted" : "tr",
      h(
        "td",
        h(
          "div.entry",
          this.#renderBox(e),
          picture,
          h("div", h("div.badges", opener, entryMarks(browser, e)), location && h("small.location", location)),
        ),
      ),
      h("td", e.time && entryDate(browser, e)),
      h("td", e.deleted ? badge("plain", "deleted") : !e.folder && (s3.key ? formatSize : formatFileSize)(e.size)),
      h("td", this.#renderMenu(e)),
    );
  }

  #renderTile(e) {
    const { browser } = this,
      opener = button([thumbnail(browser.s3, e), h("small", entryName(browser, e))], () => this.#open(e), "tile");
    return h("li", opener, this.#renderBox(e), h("div.marks", entryMarks(browser, e)), this.#renderMenu(e));
  }

  // Search results cannot be selected, because a ZIP file and a move need a common folder.
  #renderBox(e) {
    if (this.browser.query) return null;
    const box = h("input.select", { type: "checkbox", "aria-label": "Select " + entryName(this.browser, e) });
    box.onchange = () => this.#select([e], box.checked);
    box.checked = this.selected.has(e.key);
    this.#boxes.set(e.key, box);
    return box;
  }

  // On a touch screen, the checkboxes appear only once something has been selected from its menu.
  #renderMenu(e) {
    const name = entryName(this.browser, e),
      select = () => !this.browser.query && !this.selected.has(e.key) && ["Select", () => this.#select([e], true)];
    return menuButton("more", "Actions for " + name, () => [select(), ...entryActions(this.browser, e)], name);
  }

  // During a selection, a tap on a tile extends it.
  #open(e) {
    if (this.grid && isPicture(e) && this.bar.hasChildNodes()) return this.#select([e], !this.selected.has(e.key));
    return this.browser.open(e, this.entries);
  }

  #select(entries, isSelected) {
    for (const { key } of entries) {
      this.selected[isSelected ? "add" : "delete"](key);
      if (this.#boxes.has(key)) this.#boxes.get(key).checked = isSelected;
    }
    this.#showSelection();
  }

  #showSelection() {
    const chosen = this.entries.filter(e => this.selected.has(e.key)),
      isAll = chosen.length === this.entries.length,
      hadFocus = this.bar.contains(document.activeElement);
    this.allBox.checked = isAll;
    this.allBox.indeterminate = chosen.length > 0 && !isAll;
    this.element.classList.toggle("selecting", chosen.length > 0);

    const control = (content, ariaLabel, action) => Object.assign(button(content, action, "quiet"), { ariaLabel });
    setChildren(
      this.bar,
      chosen.length && [
        control(icon("close"), "Clear the selection", () => this.#select(chosen, false)),
        h("span", `${formatNumber(chosen.length)} selected`),
        !isAll && button("Select all", () => this.#select(this.entries, true), "quiet"),
        h(
          "div.row",
          selectionActions(this.browser, chosen)
            .filter(Boolean)
            .map(([label, action]) => control(label, label + " selected", action)),
        ),
      ],
    );
    if (hadFocus) this.element.querySelector(".selection button, .name, .tile")?.focus({ preventScroll: true });
  }
}
