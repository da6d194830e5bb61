// Starts nodes and other processes that end with the script.

import { execFileSync, spawn } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

export const bin = fileURLToPath(new URL("../../../bin/", import.meta.url));
export const require = createRequire(bin + "browser/");

process.setMaxListeners(0); // each child process and temporary folder adds a listener for the exit

// plainHost is the name of the nodes. Browsers treat only HTTPS and loopback as secure, so under this name the pages
// lack what they lack on a home network. This process and its browser resolve it to loopback.
export const plainHost = "granary.test";
for (const resolver of [dns, dns.promises]) {
  const { lookup } = resolver;
  resolver.lookup = (host, ...rest) => lookup(host === plainHost ? "127.0.0.1" : host, ...rest);
}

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

// freeAddresses returns loopback addresses on which nothing listens.
async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map(server => once(server, "listening")));
  const addresses = servers.map(server => "127.0.0.1:" + server.address().port);
  await Promise.all(servers.map(server => once(server.close(), "close")));
  return addresses;
}

// startNode starts and initializes a node, and returns the link that init prints. It serves plain HTTP at plainHost,
// and keeps its addresses after kill and restart. With loopback, other programs can resolve its name, and unless it is
// also restartable, it has no setting for the console.
export async function startNode(name, { loopback, restartable, initFlags = [] } = {}) {
  const folder = mkdtempSync(tmpdir() + "/console-"),
    data = ["--data", folder + "/data"],
    [s3, peers, admin] = restartable || !loopback ? await freeAddresses(3) : ["127.0.0.1:0", "127.0.0.1:0"],
    options = ["--name=" + name, "--log-level=error", "--s3-listen=" + s3, "--peers-listen=" + peers];
  if (admin) options.push("--admin-listen=" + admin);
  if (!loopback) {
    const urlOf = address => "http://" + address.replace("127.0.0.1", plainHost),
      settings = [`console_url=${urlOf(admin)}`, `s3_url=${urlOf(s3)}`, "allow_http=true", "allow_http_passwords=true"];
    options.push(...settings.map(setting => "--set=admin." + setting), "--allow-http");
  }
  const node = {
    folder,
    s3URL: admin && "http://" + s3,
    granary: (...args) => execFileSync(bin + "granary", [...args, ...data], { encoding: "utf8" }),
    kill: () => node.child.kill("SIGKILL") && once(node.child, "exit"),
    restart: async (...flags) => (node.child = (await start("granary", "server", ...data, ...options, ...flags)).child),
  };
  await node.restart();
  process.on("exit", () => rmSync(folder, { recursive: true, maxRetries: 5 }));
  return Object.assign(node, { link: linkIn(node.granary("init", "--replicas=1", "--zone=home", ...initFlags)) });
}
