// The nodes page: the state, version, disks, uptime, round-trip time and last contact of every node.

import { get } from "./api.js";
import { formatDelay, nodeBadges, showNodeDetails, usageTone } from "./overview.js";
import {
  badge,
  bar,
  button,
  command,
  displayName,
  formatElapsed,
  formatSize,
  groupByZone,
  h,
  pageHeader,
  table,
  timeLabel,
  unreachableNotice,
} from "./ui.js";

export default async function () {
  const [s, details] = await Promise.all([get("status?brief"), get("cluster/nodes")]);
  const nodes = groupByZone((s.nodes ?? []).filter(n => !n.removed)).flatMap(([, list]) => list);
  const row = n => {
    const report = details.nodes.find(d => d.id === n.id);
    return [
      h("div.node", button(displayName(n), () => showNodeDetails(s, n), "link"), h("small", n.zone || "no role")),
      h("div.badges", nodeBadges(s, n)),
      n.version ?? "unknown",
      report ? h("div.disks", report.disks.map(diskUsage)) : "unknown",
      report ? formatElapsed(report.uptime_seconds) : "unknown",
      h(
        "div",
        n.connected ? "now" : n.last_contact ? timeLabel(n.last_contact) : `before ${displayName(s.node)} started`,
        h("small", n.self ? "this node" : n.connected && n.rtt_ms && "round trip " + formatDelay(n.rtt_ms)),
        !n.connected && !n.connecting && h("div", button("What to do", () => showNodeDetails(s, n), "link")),
      ),
    ];
  };
  return [
    pageHeader("Nodes", command`granary node list`),
    // The table already shows which nodes are offline.
    unreachableNotice(
      details.unreachable.filter(u => nodes.some(n => n.id === u.id && n.connected)),
      "disks and uptime",
    ),
    h(
      "section",
      table(
        ["Node", "State", "Version", "Disks", "Uptime", "Last contact"],
        nodes.map(row),
        "This node is not in a cluster yet.",
      ),
      h("small", `Round trips and contacts are measured by ${displayName(s.node)}.`),
    ),
  ];
}

function diskUsage({ path, total_bytes: total, free_bytes: free, error }) {
  if (error || !total) return h("div", path && h("code", path), badge(error ? "bad" : "plain", error || "unknown"));
  const used = 1 - free / total;
  return h(
    "div",
    path && h("code", path),
    bar([usageTone(100 * used), used]),
    h("small", `${formatSize(free)} free of ${formatSize(total)}`),
  );
}
