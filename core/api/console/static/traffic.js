// The traffic page: the requests of the last hour and the latest denied requests, of all nodes or of one.

import { get, hasScope, path } from "./api.js";
import {
  badge,
  command,
  displayName,
  formatNumber,
  formatSize,
  h,
  link,
  pageHeader,
  pluralize,
  scopeNotice,
  section,
  table,
  timeLabel,
  unreachableNotice,
} from "./ui.js";

const charts = [
  ["Requests", "requests", formatNumber, "grain"],
  ["Denied", "denied", formatNumber, "warn"],
  ["Failed", "failed", formatNumber, "bad"],
  ["Received", "received_bytes", formatSize, "grain"],
  ["Sent", "sent_bytes", formatSize, "grain"],
];

const deniedShown = 100;

export default async function ({ node }) {
  const [traffic, denied] = await Promise.all([
    get("cluster/traffic"),
    hasScope("keys") && loadDeniedRequests(node).catch(e => e),
  ]);
  const chosen = traffic.nodes.filter(n => !node || n.id === node);
  const sumByMinute = key =>
    Array.from({ length: 60 }, (_, i) => chosen.reduce((sum, n) => sum + (n.minutes[i]?.[key] ?? 0), 0));
  const missing = new Map([...traffic.unreachable, ...(denied.unreachable ?? [])].map(n => [n.id, n]));
  const nodeRow = n => [
    link(path`#traffic?node=${n.id}`, displayName(n)),
    ...charts.map(([, key, format]) => format(n.minutes.reduce((sum, m) => sum + m[key], 0))),
  ];
  return [
    pageHeader(
      node && chosen.length ? "Traffic on " + displayName(chosen[0]) : "Traffic",
      node ? link("#traffic", "All nodes") : h("small", "Total of " + pluralize(chosen.length, "node")),
    ),
    unreachableNotice(
      [...missing.values()].filter(n => !node || n.id === node),
      "requests",
    ),
    section(
      "S3 and K2V in the last hour",
      command`granary traffic`,
      h(
        "div.cards",
        charts.map(([name, key, ...style]) => trafficChart(name, sumByMinute(key), ...style)),
      ),
      chosen.length > 1 && table(["Node", ...charts.map(([name]) => name)], chosen.map(nodeRow)),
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
              denied.requests.map(deniedRequestRow),
              "No denied requests since the last restart.",
            ),
    ),
  ];
}

// loadDeniedRequests returns the latest denied requests of one node or of all, with their keys by name.
async function loadDeniedRequests(id) {
  const [{ nodes, unreachable }, keys] = await Promise.all([get("cluster/denied-requests"), get("keys")]);
  const names = new Map(keys.map(k => [k.id, k.name]));
  const requests = nodes
    .filter(node => !id || node.id === id)
    .flatMap(node => node.requests.map(r => ({ ...r, node, key: names.get(r.key) || r.key })))
    .sort((a, b) => Date.parse(b.time) - Date.parse(a.time));
  return { requests: requests.slice(0, deniedShown), unreachable };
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
    r.client_address === "@" ? "command line" : r.client_address,
    r.key && h("small", r.verified ? r.key : r.key + " (unverified)"),
  ),
  h("div", timeLabel(r.time), h("small", "on " + displayName(r.node))),
];
