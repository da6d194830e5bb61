// The traffic page: the node's requests in the last hour and its latest denied requests.

import { get, hasScope } from "./api.js";
import {
  badge,
  command,
  formatNumber,
  formatSize,
  formatTime,
  h,
  pageHeader,
  scopeNotice,
  section,
  table,
} from "./ui.js";

export const live = true;

const charts = [
  ["Requests", "requests", formatNumber, "grain"],
  ["Denied", "refused", formatNumber, "warn"],
  ["Failed", "failed", formatNumber, "bad"],
  ["Received", "received_bytes", formatSize, "grain"],
  ["Sent", "sent_bytes", formatSize, "grain"],
];

export default async function () {
  const [minutes, denied] = await Promise.all([
    get("traffic"),
    hasScope("keys") && get("denied-requests").catch(e => e),
  ]);
  return [
    pageHeader("Traffic on this node"),
    section(
      "S3 and K2V in the last hour",
      command`granary traffic`,
      h(
        "div.cards",
        charts.map(([name, key, ...style]) =>
          trafficChart(
            name,
            minutes.map(m => m[key]),
            ...style,
          ),
        ),
      ),
    ),
    section(
      "Latest denied requests",
      command`granary denied-requests`,
      !denied
        ? scopeNotice("keys", "Viewing denied requests")
        : denied instanceof Error
          ? h("p.empty", denied.message)
          : table(
              ["Request", "Response", "Client", "Time"],
              denied.map(deniedRequestRow),
              "No denied requests since the node started.",
            ),
    ),
  ];
}

function trafficChart(name, values, format, tone) {
  const peak = Math.max(...values);
  return h(
    "div.card",
    h("div.spread", h("h3", name), h("span.figure", format(values.reduce((a, b) => a + b)))),
    h(
      "div.plot." + tone,
      values.map(v => h("span", { style: { height: Math.ceil((100 * v) / (peak || 1)) + "%" } })),
    ),
    h("div.spread", h("small", "−1 h"), h("small", `peak ${format(peak)}/min`), h("small", "now")),
  );
}

const deniedRequestRow = r => [
  h("div", r.operation, r.bucket && h("small", `${r.bucket}/${r.object ?? ""}`)),
  badge(r.status >= 500 ? "bad" : "warn", `${r.status} ${r.error ?? ""}`),
  h(
    "div",
    r.from === "@" ? "command line" : r.from,
    r.key && h("small", r.verified ? r.key : r.key + " (unverified)"),
  ),
  formatTime(r.time),
];
