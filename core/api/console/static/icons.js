// Line icons for controls and for types of files. They are decoration: a control needs a name of its own.

import { mediaKind } from "./viewer.js";

const sheetOutline = "M7 3h7l5 5v11a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM14 3v5h5",
  boxOutline = "M6 4h12a2 2 0 0 1 2 2v12a2 2 0 0 1-2 2H6a2 2 0 0 1-2-2V6a2 2 0 0 1 2-2z";

// Paths in a square of 24 units.
const iconPaths = {
  folder: "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z",
  file: sheetOutline,
  text: sheetOutline + "M8.5 12.5h7M8.5 16.5h5",
  pdf: sheetOutline + "M8.5 17.5c2-2 3-4.5 3-7 0 2.5 1.5 5 4.5 5.5-2.5-.5-5 0-7.5 1.5",
  table: boxOutline + "M4 9.5h16M4 14.5h16M10 4v16",
  slides: "M3 4h18M4.5 4v10a2 2 0 0 0 2 2h11a2 2 0 0 0 2-2V4M12 16v2l-3 3M12 18l3 3M8.5 12l2.5-3 2 2 2.5-3",
  archive: "M3.5 4.5h17v4h-17zM5 8.5V18a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V8.5M10 12.5h4",
  image: boxOutline + "M4 17l5-5 4 4 2.5-2.5L20 18M15 8a1 1 0 1 0 0 2 1 1 0 0 0 0-2z",
  video: boxOutline + "M10 8.5v7l5.5-3.5z",
  audio: "M9 17.5V6l10-2v11.5M9 17.5a2.5 2.5 0 1 1 0-.1M19 15.5a2.5 2.5 0 1 1 0-.1M9 10l10-2",

  back: "M14.5 5.5 8 12l6.5 6.5",
  check: "M5 12.5 10 17.5 19 7",
  close: "M6 6l12 12M18 6 6 18",
  grid: "M4.5 4.5h6v6h-6zM13.5 4.5h6v6h-6zM4.5 13.5h6v6h-6zM13.5 13.5h6v6h-6z",
  link: "M9.5 14.5l5-5M11 7l1.5-1.5a4.2 4.2 0 0 1 6 6L17 13M13 17l-1.5 1.5a4.2 4.2 0 0 1-6-6L7 11",
  list: "M9 6.5h11M9 12h11M9 17.5h11M4 6.5h1M4 12h1M4 17.5h1",
  more: [5, 12, 19].map(y => `M12 ${y - 0.8}a.8.8 0 1 0 0 1.6.8.8 0 0 0 0-1.6z`).join(""),
  plus: "M12 5v14M5 12h14",
  search: "M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13zM15.5 15.5 20 20",
  sort: "M8 19V5M4.5 8.5 8 5l3.5 3.5M16 5v14M12.5 15.5 16 19l3.5-3.5",
  trash: "M4 7h16M9.5 7V4h5v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
  upload: "M12 15V4M7.5 8.5 12 4l4.5 4.5M4.5 15v3a2 2 0 0 0 2 2h11a2 2 0 0 0 2-2v-3",
};

const documentKinds = [
  ["pdf", /\.pdf$/i],
  ["text", /\.(docx?|epub|md|odt|pages|rtf|txt)$/i],
  ["table", /\.(csv|numbers|ods|tsv|xlsx?)$/i],
  ["slides", /\.(key|odp|pptx?)$/i],
  ["archive", /\.(7z|bz2|dmg|gz|iso|rar|tar|tgz|xz|zip|zst)$/i],
  ["image", /\.(arw|cr[23]|dng|nef|orf|psd|raf|rw2|svg|tiff?)$/i],
  ["video", /\.(3gp|avi|m2?ts|mpe?g|wmv)$/i],
];

export function icon(name) {
  const create = tag => document.createElementNS("http://www.w3.org/2000/svg", tag),
    svg = create("svg");
  svg.setAttribute("class", "icon icon-" + name);
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", true);
  svg.appendChild(create("path")).setAttribute("d", iconPaths[name]);
  return svg;
}

// fileIcon returns a square frame with the icon for a file's type, which a thumbnail can cover.
export function fileIcon(name, isFolder) {
  const kind = isFolder ? "folder" : (mediaKind(name) ?? documentKinds.find(([, names]) => names.test(name))?.[0]),
    frame = Object.assign(document.createElement("span"), { className: "frame", ariaHidden: true });
  frame.append(icon(kind ?? "file"));
  return frame;
}
