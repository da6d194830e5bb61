// Starts nodes and other processes that end with the script.

import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

export const bin = fileURLToPath(new URL("../../../bin/", import.meta.url));
export const require = createRequire(bin + "browser/");

process.setMaxListeners(0); // each child process and temporary folder adds a listener for the exit

// start runs a program of bin, and returns it with the first line that it prints. A panic in its log ends the
// script.
export async function start(name, ...args) {
  const child = spawn(bin + name, args, { stdio: ["ignore", "pipe", "pipe"] });
  createInterface(child.stderr).on("line", line => {
    if (line.includes("level=ERROR msg=panic ")) throw new Error(line);
    console.error(line);
  });
  process.on("exit", () => child.kill());
  for await (const line of createInterface(child.stdout)) return { child, line };
  throw new Error(`${name} ${args.join(" ")} ended without a word`);
}

export const linkIn = text => text.match(/http\S*#sign-in\S*/)[0];

// startNode starts and initializes a node without any setting for the console, and returns the link that init prints.
export async function startNode(name) {
  const folder = mkdtempSync(tmpdir() + "/console-"),
    data = ["--data", folder + "/data"];
  const granary = (...args) => execFileSync(bin + "granary", [...args, ...data], { encoding: "utf8" });
  const { child } = await start(
    "granary",
    "server",
    ...data,
    "--name=" + name,
    "--log-level=error",
    ...["s3", "peers"].map(name => `--${name}-listen=127.0.0.1:0`),
  );
  process.on("exit", () => rmSync(folder, { recursive: true, maxRetries: 5 }));
  return { child, folder, granary, link: linkIn(granary("init", "--replicas=1", "--zone=home")) };
}
