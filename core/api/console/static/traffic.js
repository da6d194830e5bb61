// The node's requests of the last hour, and its latest refusals.

import { get, may } from "./api.js";
import { command, h, needs, number, section, size, state, table, time, title } from "./ui.js";

export const live = true;

const plots = [
  ["Requests", "requests", number, "grain"],
  ["Refused", "refused", number, "warn"],
  ["Failed", "failed", number, "bad"],
  ["Received", "received_bytes", size, "grain"],
  ["Sent", "sent_bytes", size, "grain"],
];

export default async function () {
  const [minutes, refusals] = await Promise.all([
    get("traffic"),
    may("keys") && get("refusals").catch(e => e),
  ]);
  return [
    title("Traffic of this node"),
    section(
      "S3 and K2V in the last hour",
      command`granary traffic`,
      h(
        "div.cards",
        plots.map(([name, key, ...style]) =>
          plot(
            name,
            minutes.map(m => m[key]),
            ...style,
          ),
        ),
      ),
    ),
    section(
      "Latest refusals",
      command`granary denied-requests`,
      !refusals
        ? needs("keys", "This list")
        : refusals instanceof Error
          ? h("p.empty", refusals.message)
          : table(
              ["Request", "Answer", "Client", "Time"],
              refusals.map(row),
              "Nothing was refused since the start.",
            ),
    ),
  ];
}

function plot(name, values, format, tone) {
  const most = Math.max(...values);
  return h(
    "div.card",
    h("div.spread", h("h3", name), h("span.figure", format(values.reduce((a, b) => a + b)))),
    h(
      "div.plot." + tone,
      values.map(v => h("span", { style: { height: Math.ceil((100 * v) / (most || 1)) + "%" } })),
    ),
    h("div.spread", h("small", "−1 h"), h("small", `peak ${format(most)}/min`), h("small", "now")),
  );
}

const row = r => [
  h("div", r.operation, r.bucket && h("small", `${r.bucket}/${r.object ?? ""}`)),
  state(r.status >= 500 ? "bad" : "warn", `${r.status} ${r.error ?? ""}`),
  h(
    "div",
    r.from === "@" ? "command line" : r.from,
    r.key && h("small", r.verified ? r.key : "claims " + r.key),
  ),
  time(r.time),
];
