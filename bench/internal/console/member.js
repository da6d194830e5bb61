// Sets up a member with a private place, for the checks of the file browser.

import { mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { open, press } from "./browser.js";

// writeFiles creates files, given by their contents, in a local folder, and returns the folder.
export function writeFiles(folder, files) {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(`${folder}/${name}`), { recursive: true });
    writeFileSync(`${folder}/${name}`, content);
  }
  return folder;
}

// openPlace imports a local folder into Anna's place, and returns a page on which she has signed in.
export async function openPlace(granary, files, options) {
  granary("user", "create", "anna");
  granary("place", "create", "user/anna", "--quota=10G");
  granary("import", files, "anna");
  const page = await open(granary("user", "invite", "anna").match(/http\S+/)[0], options);
  await page.getByLabel("New password").fill(password);
  await press(page, "Set password");
  await page.getByRole("heading", { name: "anna", level: 1 }).waitFor();
  return page;
}

export const password = "three green bicycles";

// loadModule returns a handle to the exports of one of the console's scripts.
export const loadModule = (page, name) =>
  page.evaluateHandle(name => import(new URL(name, document.querySelector("script[src]").src)), name);
