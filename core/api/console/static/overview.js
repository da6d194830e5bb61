// The overview page: the cluster's health and warnings, five summaries, and the state of each zone and node.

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
  formatTime,
  groupByZone,
  h,
  joinNames,
  link,
  pageHeader,
  pluralize,
  section,
  table,
} from "./ui.js";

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
      summaryCard("Storage", spaceSummary(s, stored), command`granary usage`, link("#usage", "Details")),
      summaryCard("Backup", backupSummary(s), command`granary backup run DEST`),
      summaryCard(
        "Data integrity",
        integritySummary(s),
        command`granary verify`,
        s.integrity && hasScope("admin") && button("Verify now", startVerification, "link"),
      ),
      summaryCard("Fault tolerance", faultToleranceSummary(s), command`granary status`),
      !isSingleNode(s) &&
        summaryCard("Stopping this node", stopCheckSummary(s.stop), command`granary node ok-to-stop --dry-run`),
    ),
    migrationCard(s.cluster.layout_change),
    section(
      "Zones and nodes",
      command`granary node list`,
      h(
        "div.cards",
        groupByZone(s.nodes.filter(n => !n.removed)).map(([zone, list]) => zoneCard(s, zone, list)),
      ),
      !isSingleNode(s) && h("small", "Each status assumes a single failure: one zone or one node."),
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

const isDataUnreadable = ({ verdict }) => verdict === "data-lost" || verdict === "data-unavailable";

// A single node cannot survive its own loss. That is its owner's choice, so the page does not show it as a fault.
const isSingleNode = ({ cluster, nodes }) =>
  cluster?.layout_version > 0 && cluster.replicas === 1 && nodes.every(n => n.self || n.removed);

// healthCard shows the cluster's state, followed by one warning for each cause.
function healthCard({ health, warnings: all, nodes = [], ready, not_ready_reason }) {
  const { state, verdict = state, reasons } = health,
    shown = all.filter(w => !w.part_of),
    warnings = shown.filter(w => w.severity !== "note"),
    late = nodes.filter(n => n.warnings_incomplete).map(displayName);
  const [tone, headline] =
    state === "healthy" && warnings.length
      ? ["warn", "Healthy, with " + pluralize(warnings.length, "warning")]
      : [isDataUnreadable(health) ? "bad" : (healthTones[state] ?? "plain"), capitalize(verdict.replace("-", " "))];
  const sentences = reasons ?? ["all requests are served, and no replica is missing"];
  return h(
    "section.card.health." + tone,
    h("h2", badge(tone, headline)),
    h("p", sentences.map(text => capitalize(text) + ".").join(" ")),
    warnings.length && warningList(warnings),
    shown.filter(w => w.acknowledged).map(acknowledgedItem),
    late.length && h("small", `The warnings of ${late.join(", ")} have not arrived in time, so some may be missing.`),
    !ready && h("small", capitalize(not_ready_reason) + "."),
  );
}

const acknowledgedItem = ({ kind, title }) =>
  h(
    "p",
    h("small", `Acknowledged: ${title}.`),
    " ",
    hasScope("admin") && button("Show again", () => changeAcknowledgement(kind, "DELETE"), "link"),
  );

function changeAcknowledgement(kind, method) {
  const [label, flag, effect] =
    method === "PUT"
      ? ["Acknowledge", "--acknowledge", "It no longer appears or raises alerts on any node, until its cause changes."]
      : ["Show again", "--unacknowledge", "It appears and raises alerts again, for all nodes that have it."];
  formDialog(`Warning ${kind}`, h("p", effect), {
    submitLabel: label,
    cliCommand: () => command`granary status ${flag} ${kind}`,
    run: () => callAPI(method, path`warnings/${kind}/acknowledgement`),
  });
}

// warningList shows one warning of each kind, so that a large zone that is offline does not bury the others. The
// server has put the worst first.
function warningList(warnings) {
  const kinds = new Set(warnings.map(w => w.kind)),
    groups = [...kinds].map(kind => warnings.filter(w => w.kind === kind));
  const showAll = group => dialog("Warnings", h("ul.warnings", group.map(w => warningItem(w))));
  const moreButton = group =>
    group.length > 1 && button(`${group.length - 1} more like this`, () => showAll(group), "link");
  return h("ul.warnings", groups.map(group => warningItem(group[0], moreButton(group))));
}

function warningItem({ title, cause, remedy, severity, kind, node_name, can_acknowledge }, action) {
  const acknowledgement = () =>
    hasScope("admin")
      ? button("This is deliberate…", () => changeAcknowledgement(kind, "PUT"), "link")
      : formatAdvice(`If this is deliberate, run \`granary status --acknowledge ${kind}\`.`);
  return h(
    "li",
    badge(severity === "critical" ? "bad" : "warn", capitalize(title)),
    cause && h("div.cause", formatAdvice(cause)),
    remedy && formatAdvice(remedy, h("strong", node_name ? `What to do on ${node_name}: ` : "What to do: ")),
    can_acknowledge && acknowledgement(),
    action,
  );
}

// formatAdvice renders the paragraphs, list items and commands of a cause or a remedy.
function formatAdvice(text, label) {
  const markCommands = line => line.split(/`([^`]*)`/).map((part, i) => (i % 2 ? h("code", part) : part));
  return text.split(/\n(?!- )/).flatMap((block, i) => {
    const [paragraph, ...items] = block.split("\n- ").map(markCommands);
    return [h("p", i === 0 && label, paragraph), items.length && h("ul", items.map(item => h("li", item)))];
  });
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

const backupVerdicts = {
  "backup-damaged": "Damaged",
  "backup-failed": "Last attempt failed",
  "backup-job-failed": "Last attempt failed",
  "backup-overdue": "Overdue",
  "backup-missing": "No backup yet",
};

function backupSummary({ backup, warnings }) {
  if (!backup) return noLayout;
  const { last_complete, destination, node, running, round_runs, round_days, text } = backup;
  const worst = warnings.find(w => w.kind.startsWith("backup-"));
  let verdict = last_complete ? ["good", "Backed up"] : ["plain", "No backup recorded"];
  if (worst) verdict = ["warn", backupVerdicts[worst.kind] ?? "Needs attention"];
  if (!destination) return [...verdict, text];
  return [
    ...verdict,
    `the last complete backup was made on ${formatTime(last_complete)}, to ${destination}${node ? " on " + node : ""}`,
    running && `a backup to ${running.join(", ")} is running`,
    round_runs === 1 && "each run verifies all of it",
    round_runs > 1 && `verifying all of it takes ${round_runs} runs, or about ${pluralize(round_days, "day")}`,
  ];
}

function faultToleranceSummary(s) {
  if (!s.cluster.layout_version) return noLayout;
  const { loss, text, stopped, buckets } = s.fault_tolerance;
  if (isSingleNode(s)) {
    const note = s.warnings.find(w => w.kind === "single-replica");
    return ["plain", "Single node", note?.cause && formatAdvice(note.cause + "\n" + note.remedy)];
  }
  if (!loss) return ["plain", "Unknown", text];
  const others = buckets?.length > 10 ? ` and ${pluralize(buckets.length - 10, "other")}` : "";
  const degraded = { nothing: "At risk", "any node": "Node failures only" }[loss];
  return [
    ...(stopped ? ["bad", "Requests are failing"] : degraded ? ["warn", degraded] : ["good", "Any one zone"]),
    loss === "nothing" ? text.slice(`${loss}; `.length) : "the cluster survives the loss of " + text,
    buckets && "affected buckets: " + buckets.slice(0, 10).join(", ") + others,
  ];
}

function stopCheckSummary({ ok_to_stop, nodes, impact, until, remedy, stopped_services }) {
  if (ok_to_stop && stopped_services)
    return ["warn", "Safe only for S3", `no other node takes over ${joinNames(stopped_services)}`];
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

function integritySummary({ health, integrity: i, fault_tolerance, copy_backlog: backlog, erasure_coding: coding }) {
  if (!i) return noLayout;
  if (!fault_tolerance.loss) return ["plain", "Unknown", "the node is still connecting"];
  const found = verdict => [i.last, i.last_complete].some(report => report?.verdict === verdict);
  const running = [i.spot_check, i.full].find(report => report && !report.ended);
  const headline = isDataUnreadable(health) || found("unreadable")
    ? ["bad", isDataUnreadable(health) ? "Some data is unreadable" : "Objects were unreadable"]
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
    i.last ? "verified " + i.verified : "verified: never",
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
  return { objects: sum("objects"), bytes: sum("charged_bytes") + sum("trash_bytes") };
}

function spaceSummary(s, stored) {
  const { space } = s;
  if (!space) return noLayout;
  const percent = Math.max(0, ...space.nodes.map(n => n.percent)),
    isAnyFull = s.nodes.some(n => n.connected && n.partitions > 0 && n.full),
    tone = isAnyFull ? "bad" : usageTone(percent);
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
    isSingleNode(s)
      ? `the node is ${percent} % full${cause}`
      : `the fullest node is at ${percent} %${cause}. Node ${space.limited_by} will be full first`,
    space.days_left &&
      `at last week's growth rate, a node will be full in ${pluralize(space.days_left, "day")}`,
  ];
}

export function migrationCard(change) {
  if (!change) return null;
  const { bytes, bytes_left, seconds_left, syncing } = change;
  const switching = [...new Set([...change.transferring, ...change.fencing])];
  let progress = "finishing";
  if (bytes_left) {
    progress = `${formatSize(bytes_left)} of about ${formatSize(bytes)} left to copy`;
    if (seconds_left) progress += `, in about ${formatDuration(seconds_left)}`;
  } else if (syncing.length) {
    progress = `waiting for ${syncing.join(", ")} to finish copying`;
  } else if (switching.length) {
    progress = `all data is copied; waiting for ${switching.join(", ")} to switch over`;
  }
  return h(
    "section.card",
    h("h2", `Layout migration from version ${change.from} to ${change.to}`),
    bar(["grain", bytes ? 1 - (bytes_left ?? 0) / bytes : change.readable / change.parts]),
    asParagraph(progress),
  );
}

// healthBadge returns the tone and label of a zone or node that is online and has no fault. needed means that losing
// it would make more requests fail.
function healthBadge(s, needed) {
  const { loss, stopped } = s.fault_tolerance ?? {};
  if (needed && !isSingleNode(s)) return ["warn", "must stay online"];
  return loss && !stopped ? ["good", "healthy"] : ["plain", "online"];
}

// faultBadge returns the tone and label of a node's worst fault, if it has one.
function faultBadge(s, n) {
  if (n.lost) return ["bad", "lost"];
  if (n.connecting) return ["plain", "connecting"];
  if (n.too_old) return ["bad", "too old"];
  if (!n.connected) return ["bad", "offline"];
  if (n.disks) return ["bad", "disk " + n.disks];
  if (n.transfers_failing) return ["bad", "transfers failing"];
  if (s.warnings.some(w => w.kind === "node-nearly-full" && w.node === n.id)) return ["warn", "nearly full"];
}

function zoneCard(s, zone, list) {
  const { needed_zones = [], needed_nodes = [] } = s.fault_tolerance;
  const needed = needed_zones.includes(zone) || list.some(n => needed_nodes.includes(n.id));
  let verdict = healthBadge(s, needed);

  // A zone is not healthy merely because the cluster could do without it.
  const hasFault = list.some(n => !n.connecting && faultBadge(s, n));
  if (hasFault && verdict[0] === "good") verdict = ["warn", "needs attention"];
  if (list.every(n => !n.connected && !n.connecting)) verdict = ["bad", list.some(n => n.too_old) ? "too old" : "offline"];
  return h(
    "div.card",
    h("div.spread", h("h3", zone || "No role"), zone && badge(...verdict)),
    h(
      "div.nodes",
      list.map(n => nodeButton(s, n)),
    ),
  );
}

const isNeeded = (s, n) => s.fault_tolerance?.needed_nodes?.includes(n.id);
const nodeState = (s, n) => faultBadge(s, n) ?? healthBadge(s, isNeeded(s, n));

export const nodeBadges = (s, n) => [
  badge(...nodeState(s, n)),
  n.connected && !n.lost && faultBadge(s, n) && isNeeded(s, n) && !isSingleNode(s) && badge(...healthBadge(s, true)),
  n.disks && n.transfers_failing && badge("bad", "transfers failing"),
  n.syncing && n.connected && badge("plain", "syncing"),
  n.no_open_port && badge("plain", "no open port"),
  n.relay && h("small", "via " + n.relay),
];

const nodeButton = (s, n) =>
  button(
    [displayName(n), nodeBadges(s, n), n.self && h("small", "this node")],
    () => showNodeDetails(s, n),
    nodeState(s, n)[0],
  );

async function describeStopping(n) {
  const [tone, headline, ...reasons] = stopCheckSummary(await get(path`ok-to-stop?node=${n.id}`));
  return [
    h("div.row", h("h3", "Stopping this node"), badge(tone, headline)),
    reasons.map(asParagraph),
    command`granary node ok-to-stop --dry-run ${n.id.slice(0, 8)}`,
  ];
}

export async function showNodeDetails(s, n) {
  const warnings = s.warnings.filter(w => w.subject === n.id && w.title && w.severity !== "note");
  dialog("Node " + displayName(n), [
    h("div.row", nodeBadges(s, n)),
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
    warnings.length && h("ul.warnings", warnings.map(w => warningItem(w))),
    n.connected ? await describeStopping(n) : !warnings.length && asParagraph(n.connection_error),
  ]);
}
