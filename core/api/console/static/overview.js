// The overview page: the cluster's health and warnings, four summaries, and the state of each zone and node.

import { callAPI, get, hasScope, path } from "./api.js";
import {
  badge,
  bar,
  button,
  capitalize,
  checkbox,
  command,
  dialog,
  displayName,
  formDialog,
  formatDuration,
  formatSize,
  groupByZone,
  h,
  link,
  pageHeader,
  pluralize,
  section,
  table,
} from "./ui.js";

export const live = true;

export default async function () {
  // The page must work on a node that cannot read the alert destinations.
  const [s, alerts, stored] = await Promise.all([
    get("status?brief"),
    get("alerts").catch(error => error),
    sumBucketUsage(),
  ]);
  const head = pageHeader(
    "Overview",
    h("small", `As seen from node ${displayName(s.node)} · granary ${s.version}`),
  );
  if (!s.fault_tolerance) return [head, healthCard(s)];
  return [
    head,
    healthCard(s),
    h(
      "div.answers",
      summaryCard(
        "Fault tolerance",
        s.cluster.layout_version ? faultToleranceSummary(s.fault_tolerance) : noLayout,
        command`granary status`,
      ),
      summaryCard("Stopping this node", stopCheckSummary(s.stop), command`granary node ok-to-stop --dry-run`),
      summaryCard(
        "Data integrity",
        integritySummary(s),
        command`granary verify`,
        s.integrity && hasScope("admin") && button("Verify now", startVerification, "link"),
      ),
      summaryCard("Storage", spaceSummary(s.space, stored), command`granary usage`, link("#usage", "Details")),
    ),
    s.backup && summaryCard("Backup", backupSummary(s), command`granary backup create DEST`),
    migrationCard(s.cluster.layout_change),
    section(
      "Zones and nodes",
      command`granary node list`,
      h(
        "div.cards",
        groupByZone(s.nodes.filter(n => !n.removed)).map(([zone, list]) => zoneCard(s, zone, list)),
      ),
      h("small", "Each status assumes a single failure: one zone or one node."),
    ),
    linksSection(s),
    alertsSection(alerts),
  ];
}

function alertsSection(destinations) {
  if (destinations instanceof Error) return section("Alerts", null, h("p.empty", capitalize(destinations.message)));
  const row = d => [
    d.name,
    d.service,
    h(
      "div",
      d.pending ? badge("warn", `${pluralize(d.pending, "alert")} pending`) : badge("plain", "none pending"),
      d.error && h("small", d.error),
    ),
  ];
  return section(
    "Alerts",
    destinations.length ? command`granary alert list` : command`granary alert add NAME URL`,
    table(["Destination", "Service", "Delivery"], destinations.map(row), "Nobody is notified of new warnings."),
  );
}

const healthTones = { healthy: "good", degraded: "warn", offline: "bad" };

// healthCard shows the cluster's state, followed by the warnings, which say what to do about it.
function healthCard({ health: { state, reasons }, warnings, ready, not_ready_reason }) {
  const [tone, headline] =
    state === "healthy" && warnings.length
      ? ["warn", "Healthy, with " + pluralize(warnings.length, "warning")]
      : [healthTones[state] ?? "plain", capitalize(state)];
  const sentences = reasons ?? ["all requests are served, and no replica is missing"];
  return h(
    "section.card.health." + tone,
    h("h2", badge(tone, headline)),
    warnings.length && warningList(warnings),
    h(
      "p",
      sentences.map(text => capitalize(text) + ".").join(" "),
      !ready && h("small", capitalize(not_ready_reason) + "."),
    ),
  );
}

// These kinds of warning report a fault that needs action now. They precede those about lasting risks.
const urgentKinds = [
  "blocks-unavailable",
  "objects-unreadable",
  "rows-lost",
  "metadata-damaged",
  "disk-failed",
  "disk-hung",
  "disk-read-only",
  "disk-full",
  "disk-out-of-inodes",
  "node-offline",
  "transfers-failing",
];

// warningList shows one warning of each kind, so that a large zone that is offline does not bury the others.
function warningList(warnings) {
  const kinds = new Set([...urgentKinds, ...warnings.map(w => w.kind)]),
    groups = [...kinds].map(kind => warnings.filter(w => w.kind === kind)).filter(group => group.length);
  const showAll = group => dialog("Warnings", h("ul.warnings", group.map(w => warningItem(w))));
  const moreButton = group =>
    group.length > 1 && button(`${group.length - 1} more like this`, () => showAll(group), "link");
  return h("ul.warnings", groups.map(group => warningItem(group[0], moreButton(group))));
}

// warningItem emphasizes the fact, which ends at the first colon, and puts the remedy below it.
function warningItem({ text }, action) {
  const [fact, ...remedy] = text.split(": ");
  return h("li", h("strong", capitalize(fact)), asParagraph(remedy.join(": ")), action);
}

const formatBitRate = bytesPerSecond => `${((bytesPerSecond * 8) / 1e6).toFixed(1)} Mbit/s`;
export const formatDelay = (ms = 0) => `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;

// linksSection shows this node's uplink, its bandwidth limits and its links, once any of them is known.
function linksSection({ uplink, nodes }) {
  const measured = nodes.filter(n => n.link && !n.removed);
  if (!uplink && !measured.length) return null;
  const capacity = uplink?.capacity_bytes_per_second;
  const limit = direction => {
    const rate = uplink?.[direction + "_limit_bytes_per_second"];
    const timetable = uplink?.[direction + "_timetable"];
    const now = `the ${direction} limit is ${rate ? formatBitRate(rate) : "off"}`;
    return timetable ? `${now} now, by the timetable ${timetable}` : rate && now;
  };
  const summary = [
    capacity &&
      `the uplink carries ${formatBitRate(capacity)}, ` +
        `with a queueing delay of ${formatDelay(uplink.queue_delay_ms)}`,
    limit("upload"),
    limit("download"),
  ];
  const row = n => {
    const { rate_bytes_per_second: rate, saturated_bytes_per_second: saturated, queue_delay_ms } = n.link;
    return [
      displayName(n),
      rate ? formatBitRate(rate) : "idle",
      saturated ? formatBitRate(saturated) : "not measured",
      formatDelay(n.rtt_ms),
      rate ? formatDelay(queue_delay_ms) : "not measured",
    ];
  };
  return section(
    "Links from this node",
    command`granary status`,
    summary.filter(Boolean).map(asParagraph),
    table(
      ["To", "Rate", "Rate when saturated", "Round trip", "Queueing delay"],
      measured.map(row),
      "No link has been measured yet.",
    ),
  );
}

const summaryCard = (heading, [tone, headline, ...details], ...footer) =>
  h(
    "section.card",
    h("h2", heading),
    badge(tone, headline),
    details.map(asParagraph),
    h("footer.spread", footer),
  );
const asParagraph = text => (text && typeof text === "string" ? h("p", capitalize(text) + ".") : text);
const noLayout = ["plain", "No data yet", "the cluster has no layout"];

function backupSummary({ backup, warnings }) {
  const warns = kind => warnings.some(w => w.kind === kind);
  if (warns("backup-failed")) return ["warn", "Failed", backup.text];
  if (warns("backup-overdue")) return ["warn", "Overdue", backup.text];
  if (warns("backup-missing")) return ["warn", "No backup recorded", backup.text];
  if (warnings.some(w => w.kind.startsWith("backup-"))) return ["warn", "Needs attention", backup.text];
  return [...(backup.last_complete ? ["good", "Backed up"] : ["plain", "No backup recorded"]), backup.text];
}

function faultToleranceSummary({ loss, text, stopped, buckets }) {
  if (!loss) return ["plain", "Unknown", text];
  const others = buckets?.length > 10 ? ` and ${pluralize(buckets.length - 10, "other")}` : "";
  const degraded = { nothing: "At risk", "any node": "Node failures only" }[loss];
  return [
    ...(stopped ? ["bad", "Requests are failing"] : degraded ? ["warn", degraded] : ["good", "Any one zone"]),
    text.startsWith("nothing; ")
      ? text.slice("nothing; ".length)
      : "the cluster survives the loss of " + text,
    buckets && "affected buckets: " + buckets.slice(0, 10).join(", ") + others,
  ];
}

function stopCheckSummary({ ok_to_stop, nodes, impact, until, remedy }) {
  if (ok_to_stop)
    return [
      "good",
      "Safe",
      `no requests fail without ${nodes.join(", ")}, provided that no other node stops`,
    ];
  return [
    "warn",
    until ? "Not safe now" : "Not safe",
    `${impact} would stop without ${nodes.join(", ")}`,
    until ? "wait until " + until : remedy || "this layout never allows it",
  ];
}

function integritySummary({ integrity: i, fault_tolerance, copy_backlog: backlog, erasure_coding: coding }) {
  if (!i) return noLayout;
  if (!fault_tolerance.loss) return ["plain", "Unknown", "the node is still connecting"];
  const found = verdict => [i.last, i.last_complete].some(report => report?.verdict === verdict);
  const running = [i.spot_check, i.full].find(report => report && !report.ended);
  const headline = found("unreadable")
    ? ["bad", "Objects were unreadable"]
    : i.degraded_partitions
      ? ["warn", "Degraded"]
      : found("degraded")
        ? ["warn", "Degraded when last verified"]
        : i.last?.verdict !== "intact"
          ? ["plain", "Not verified yet"]
          : ["good", i.last_complete ? "Intact" : "Sample intact"];
  return [
    ...headline,
    i.text,
    backlog &&
      `${pluralize(backlog.blocks, "block")} (${formatSize(backlog.bytes)}) on the way to the remaining replicas` +
        (backlog.seconds_left ? `; about ${formatDuration(backlog.seconds_left)} left` : ""),
    coding && `erasure code ${coding.code}: ${coding.durability}`,
    coding?.trim_blocks > 0 &&
      `${pluralize(coding.trim_blocks, "block")} (${formatSize(coding.trim_bytes)}) still stored in full` +
        (coding.trim_waiting ? "; " + coding.trim_waiting : ""),
    (i.last ? "verified " : "verified: ") + i.verified.replace(/^never.*/, "never"),
    found("degraded") && !i.degraded_partitions && !running && "verify again to confirm the repair",
    running && `a verification is running and has read ${pluralize(running.objects, "object")}`,
  ];
}

const startVerification = () =>
  formDialog(
    "Verify replicas",
    [
      h("p", "A spot check reads and compares replicas for up to a minute."),
      checkbox("Verify all objects instead, in a background job", "full"),
    ],
    {
      submitLabel: "Verify",
      cliCommand: v => command`granary verify ${v.full && "--full"}`,
      run: v => callAPI("POST", "verify", { full: Boolean(v.full) }),
    },
  );

export const usageTone = percent => (percent >= 100 ? "bad" : percent >= 85 ? "warn" : "good");

let hasManyBuckets = false;

// sumBucketUsage returns the number and size of all objects, or null if they are unknown. Each bucket costs a
// quorum read, so it gives up for good once the buckets do not fit on one page of the bucket list.
async function sumBucketUsage() {
  const page = hasManyBuckets ? null : await get("bucket-search").catch(() => null);
  hasManyBuckets ||= Boolean(page?.next);
  if (hasManyBuckets || !page?.buckets.every(b => b.usage)) return null;
  const sum = name => page.buckets.reduce((total, b) => total + (b.usage[name] ?? 0), 0);
  return { objects: sum("objects"), bytes: sum("bytes") + sum("item_bytes") };
}

function spaceSummary(space, stored) {
  if (!space) return noLayout;
  const percent = Math.max(0, ...space.nodes.map(n => n.percent)),
    tone = usageTone(percent);
  const fullest = space.nodes.find(n => n.percent === percent),
    cause = fullest?.other_bytes > fullest?.used_bytes ? ", mostly with other files" : "";
  const used = formatSize(space.nodes.reduce((total, n) => total + n.used_bytes, 0)),
    onDisk = `${space.nodes.some(n => n.unknown) ? "at least " : ""}${used} on disk`;
  return [
    tone,
    stored ? `${formatSize(stored.bytes)} stored` : capitalize(onDisk),
    stored
      ? `${pluralize(stored.objects, "object")}; ${onDisk} with replicas and metadata`
      : "this includes replicas and metadata",
    h("strong", `${space.estimated ? "About " : ""}${formatSize(space.free_bytes)} available`),
    bar([tone, percent / 100]),
    `the fullest node is at ${percent} %${cause}. Node ${space.limited_by} will be full first`,
    space.days_left &&
      `at last week's growth rate, a node will be full in ${pluralize(space.days_left, "day")}`,
  ];
}

export function migrationCard(change) {
  if (!change) return null;
  const pending = [
    [change.syncing, "sync data"],
    [change.transferring, "transfer Paxos registers"],
    [change.fencing, "fence the previous layout"],
  ].find(([names]) => names.length);
  return h(
    "section.card",
    h("h2", `Layout migration from version ${change.from} to ${change.to}`),
    bar(["grain", change.readable / change.parts]),
    h(
      "p",
      `New replicas serve ${change.readable} of ${change.parts} parts. `,
      pending && `Waiting for ${pending[0].join(", ")} to ${pending[1]}.`,
    ),
  );
}

// healthBadge returns the tone and label of an online zone or node. needed means that losing it would make
// more requests fail.
function healthBadge({ loss, stopped }, needed) {
  if (needed) return ["warn", "must stay online"];
  return loss && !stopped ? ["good", "healthy"] : ["plain", "online"];
}

function zoneCard(s, zone, list) {
  const down = list.every(n => !n.connected && !n.connecting);
  const { needed_zones = [], needed_nodes = [] } = s.fault_tolerance;
  const needed = needed_zones.includes(zone) || list.some(n => needed_nodes.includes(n.id));
  const verdict = down ? ["bad", "offline"] : healthBadge(s.fault_tolerance, needed);
  return h(
    "div.card",
    h("div.spread", h("h3", zone || "No role"), zone && badge(...verdict)),
    h(
      "div.nodes",
      list.map(n => nodeButton(s, n)),
    ),
  );
}

const nodeState = (s, n) =>
  n.lost
    ? ["bad", "lost"]
    : n.connecting
      ? ["plain", "connecting"]
      : !n.connected
        ? ["bad", "offline"]
        : healthBadge(s.fault_tolerance ?? {}, s.fault_tolerance?.needed_nodes?.includes(n.id));

export const nodeBadges = (s, n) => [
  badge(...nodeState(s, n)),
  n.disks && badge("bad", "disk " + n.disks),
  n.transfers_failing && badge("bad", "transfers failing"),
  n.syncing && n.connected && badge("plain", "syncing"),
  n.no_open_port && badge("plain", "no open port"),
  n.relay && h("small", "via " + n.relay),
];

const nodeButton = (s, n) =>
  button(
    [displayName(n), nodeBadges(s, n), n.self && h("small", "this node")],
    () => showNodeDetails(n),
    nodeState(s, n)[0],
  );

export async function showNodeDetails(n) {
  const [tone, headline, ...reasons] = stopCheckSummary(await get(path`ok-to-stop?node=${n.id}`));
  dialog("Node " + displayName(n), [
    h(
      "p",
      [
        n.zone,
        n.address,
        n.capacity_bytes ? formatSize(n.capacity_bytes) : n.draining ? "draining" : "gateway",
        n.staged_capacity_bytes && formatSize(n.staged_capacity_bytes) + " staged",
        pluralize(n.partitions, "partition"),
        n.version && "granary " + n.version,
      ]
        .filter(Boolean)
        .join(" · "),
    ),
    h("div.row", h("h3", "Stopping this node"), badge(tone, headline)),
    reasons.map(asParagraph),
    command`granary node ok-to-stop --dry-run ${n.id.slice(0, 8)}`,
  ]);
}
