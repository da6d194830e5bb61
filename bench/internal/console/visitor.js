// Drives Chromium and Firefox through WebDriver BiDi, and finds controls by their label or visible text.

import assert from "node:assert/strict";
import { mkdirSync, readdirSync } from "node:fs";
import { basename } from "node:path";
import { require } from "./processes.js";

export const timeout = 120_000; // ms; only a failing check waits this long, unless the machine is overloaded

export const browsers = {
  chromium: {
    browser: "chrome",
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--disable-gpu", "--no-sandbox"], // the sandbox does not run as root
  },
  firefox: { browser: "firefox", executablePath: process.env.FIREFOX ?? "/usr/bin/firefox-esr" },
};

export const launch = name =>
  require("puppeteer-core").launch({ ...browsers[name], protocol: "webDriverBiDi", timeout });

// findByText runs in the browser. An open dialog covers the rest of the page.
function findByText(selector, text) {
  const scope = [...document.querySelectorAll("dialog[open]")].at(-1) ?? document;
  const found = [...scope.querySelectorAll(selector)].find(
    e => e.checkVisibility() && (e.ariaLabel ?? e.innerText).split("\n").some(line => line.trim() === text),
  );
  return found?.control ?? found;
}

// emulateFolderChoice runs in Firefox, whose WebDriver dismisses a file dialog at once and accepts only files. It
// hides the dismissal from the page, and gives the files the paths that they would have in a chosen folder.
function emulateFolderChoice(folderName) {
  addEventListener("cancel", event => event.stopPropagation(), { capture: true, once: true });
  Object.defineProperty(File.prototype, "webkitRelativePath", {
    get() {
      return `${folderName}/${this.name}`;
    },
  });
}

// Visitor is one person's session, which shares no storage with any other.
export class Visitor {
  errors = []; // uncaught exceptions
  #screenshotCount = 0;

  // open starts a session. screenshots is a prefix for file names, and downloads is a folder.
  static async open(browser, { viewport, screenshots, downloads }) {
    mkdirSync(downloads);
    const downloadBehavior = { policy: "allow", downloadPath: downloads },
      page = await (await browser.createBrowserContext({ downloadBehavior })).newPage(),
      visitor = Object.assign(new Visitor(), { page, screenshots, downloads });
    page.setDefaultTimeout(timeout);
    // Firefox also reports a broken connection to another origin in this way, although the page handles it.
    page.on("pageerror", ({ message }) => /CORS request did not succeed/.test(message) || visitor.errors.push(message));
    await page.setViewport(viewport);
    await page.evaluateOnNewDocument(() =>
      addEventListener("securitypolicyviolation", e => {
        throw new Error(`${e.blockedURI} violates the content security policy ${e.effectiveDirective}`);
      }),
    );
    return visitor;
  }

  // waitFor returns a handle to the first truthy result of a function that runs in the browser.
  waitFor(description, f, ...args) {
    return this.page.waitForFunction(f, { polling: 50 }, ...args).catch(cause => {
      throw new Error(`the page does not show ${description}`, { cause });
    });
  }

  expectText(text) {
    return this.waitFor(`"${text}"`, text => document.body.innerText.includes(text), text);
  }

  find(text, selector = "a, button") {
    return this.waitFor(`the control "${text}"`, findByText, selector, text);
  }

  async press(text, selector) {
    return this.pressElement(await this.find(text, selector));
  }

  // pressElement sends real input events, so it has no effect on a control that something else covers.
  async pressElement(control) {
    await (this.page.viewport().hasTouch ? control.tap() : control.click());
    return control;
  }

  // visitPage follows a link of the navigation, which is folded away on a phone.
  async visitPage(name) {
    if (this.page.viewport().hasTouch) await this.press("Menu");
    await this.press(name);
  }

  async rowAction(name, item) {
    await this.press("Actions for " + name);
    await this.press(item);
  }

  async folderAction(item) {
    await this.press("Folder actions");
    await this.press(item);
  }

  async fill(label, text) {
    const input = await this.press(label, "label");
    await input.evaluate(input => input.select());
    await this.page.keyboard.type(text);
  }

  // chooseFolder chooses Upload folder, and answers the dialog with a folder that contains only files.
  async chooseFolder(folder) {
    const isFirefox = /firefox/i.test(await this.page.browser().version());
    if (isFirefox) await this.page.evaluate(emulateFolderChoice, basename(folder));
    const [chooser] = await Promise.all([this.page.waitForFileChooser(), this.folderAction("Upload folder")]);
    await chooser.accept(isFirefox ? readdirSync(folder).map(name => `${folder}/${name}`) : [folder]);
  }

  // readLink returns the URL that the open dialog shows.
  async readLink() {
    const findURL = () => document.querySelector("dialog[open]")?.innerText.match(/http\S+#\S+/)?.[0];
    return (await this.waitFor("a link", findURL)).jsonValue();
  }

  saveScreenshot(name) {
    const number = String(++this.#screenshotCount).padStart(2, "0");
    return this.page.screenshot({ path: `${this.screenshots}-${number}-${name}.png`, captureBeyondViewport: false });
  }

  // checkScreen saves a screenshot, and fails if the page scrolls sideways or has thrown an exception.
  async checkScreen(name) {
    await this.saveScreenshot(name);
    const width = await this.page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= this.page.viewport().width, `${name} is ${width} pixels wide`);
    assert.deepEqual(this.errors, []);
  }
}
