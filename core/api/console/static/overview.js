// The first page: four answers, warnings, and the map of sites and nodes.

import { call, get, may, path } from "./api.js";
import {
  ask,
  bar,
  button,
  byZone,
  capital,
  check,
  command,
  count,
  dialog,
  h,
  link,
  nameOf,
  section,
  size,
  state,
  title,
} from "./ui.js";

export const live = true;

export default async function () {
  const s = await get("status?brief");
  const head = title("Overview", h("small", `As node ${nameOf(s.node)} sees it · granary ${s.version}`));
  const missing = !s.ready && h("p.card", state("bad", "S3 is not served"), capital(s.missing) + ".");
  if (!s.survival) return [head, missing];
  return [
    head,
    missing,
    h(
      "div.answers",
      answer(
        "What may fail now?",
        s.cluster.layout_version ? survival(s.survival) : noLayout,
        command`granary status`,
      ),
      answer("May this node stop?", mayStop(s.stop), command`granary node stop-check --dry-run`),
      answer(
        "Is everything intact?",
        integrity(s),
        command`granary verify`,
        s.integrity && may("admin") && button("Verify now", verify, "link"),
      ),
      answer("How full is it?", fullness(s.space), command`granary usage`, link("#usage", "Details")),
    ),
    migration(s.cluster.layout_change),
    s.warnings.length &&
      section(
        "Warnings",
        null,
        h(
          "div.card",
          h(
            "ul",
            s.warnings.map(w => h("li", capital(w))),
          ),
        ),
      ),
    section(
      "Sites and nodes",
      command`granary node list`,
      h(
        "div.cards",
        byZone(s.nodes.filter(n => !n.removed)).map(([zone, list]) => site(s, zone, list)),
      ),
      h("small", "Each mark is about one loss alone: one site, or one node."),
    ),
  ];
}

const answer = (question, [tone, short, ...details], ...footer) =>
  h("section.card", h("h2", question), state(tone, short), details.map(sentence), h("footer.spread", footer));
const sentence = text => (text && typeof text === "string" ? h("p", capital(text) + ".") : text);
const noLayout = ["plain", "Nothing is stored yet", "the cluster has no layout"];

function survival({ loss, text, stopped, buckets }) {
  if (!loss) return ["plain", "Not known yet", text];
  const others = buckets?.length > 10 ? ` and ${count(buckets.length - 10, "other")}` : "";
  return [
    stopped ? "bad" : loss === "any site" ? "good" : "warn",
    stopped ? "Requests have stopped" : loss === "nothing" ? "Some nodes must not fail" : capital(loss),
    text.startsWith("nothing; ")
      ? text.slice("nothing; ".length)
      : "the cluster survives the loss of " + text,
    buckets && "stopped in " + buckets.slice(0, 10).join(", ") + others,
  ];
}

function mayStop({ may_stop, nodes, stops, until }) {
  if (may_stop) return ["good", "Yes", `all requests go on without ${nodes.join(", ")}, if no other stops`];
  return [
    "warn",
    until ? "Not now" : "No",
    `${stops} would stop without ${nodes.join(", ")}`,
    until ? "wait until " + until : "that is always so with this layout",
  ];
}

function integrity({ integrity: i, survival }) {
  if (!i) return noLayout;
  if (!survival.loss) return ["plain", "Not known yet", "the node is still connecting"];
  const found = verdict => [i.last, i.last_complete].some(report => report?.verdict === verdict);
  const running = [i.spot, i.full].find(report => report && !report.ended);
  const short = found("unreadable")
    ? ["bad", "Objects were unreadable"]
    : i.degraded_partitions
      ? ["warn", "Copies are missing"]
      : found("degraded")
        ? ["warn", "Copies were missing"]
        : i.last?.verdict !== "intact"
          ? ["plain", "Not verified yet"]
          : ["good", i.last_complete ? "Yes" : "Yes, as far as verified"];
  return [
    ...short,
    i.text,
    (i.last ? "verified " : "verified: ") + i.verified.replace(/^never.*/, "never"),
    found("degraded") && !i.degraded_partitions && !running && "verify again to see whether that is over",
    running && `a verification is running, and has read ${count(running.objects, "object")}`,
  ];
}

const verify = () =>
  ask(
    "Verify the copies",
    [
      h("p", "A spot check reads and compares copies for less than a minute."),
      check("Read everything instead, as a job", "full"),
    ],
    {
      verb: "Verify",
      same: v => command`granary verify ${v.full && "--full"}`,
      run: v => call("POST", "verify", { full: Boolean(v.full) }),
    },
  );

export const toneOfUse = percent => (percent >= 100 ? "bad" : percent >= 85 ? "warn" : "good");

function fullness(space) {
  if (!space) return noLayout;
  const percent = Math.max(0, ...space.nodes.map(n => n.percent)),
    tone = toneOfUse(percent);
  return [
    tone,
    `Room for ${space.estimated ? "about " : ""}${size(space.room_bytes)}`,
    bar([tone, percent / 100]),
    `the fullest node is at ${percent} %. Node ${space.limited_by} will be full first`,
    space.days_left && `at the growth of the last week, a node is full in ${count(space.days_left, "day")}`,
  ];
}

export function migration(change) {
  if (!change) return null;
  const waits = [
    [change.syncing, "copy their data"],
    [change.carrying, "transfer their Paxos registers"],
    [change.closing, "fence the former layout"],
  ].find(([names]) => names.length);
  return h(
    "section.card",
    h("h2", `The layout is changing from version ${change.from} to ${change.to}`),
    bar(["grain", change.readable / change.parts]),
    h(
      "p",
      `New replicas serve ${change.readable} of ${change.parts} parts. `,
      waits && `The change waits for ${waits[0].join(", ")} to ${waits[1]}.`,
    ),
  );
}

// risk says what the loss of a site or a node would mean.
function risk({ loss, stopped }, needed) {
  if (needed) return ["warn", "must stay up"];
  return loss && !stopped ? ["good", "may fail"] : ["plain", "up"];
}

function site(s, zone, list) {
  const down = list.every(n => !n.connected && !n.connecting);
  const { needed_zones = [], needed_nodes = [] } = s.survival;
  const needed = needed_zones.includes(zone) || list.some(n => needed_nodes.includes(n.id));
  const verdict = down ? ["bad", "down"] : risk(s.survival, needed);
  return h(
    "div.card",
    h("div.spread", h("h3", zone || "Without a role"), zone && state(...verdict)),
    h(
      "div.nodes",
      list.map(n => node(s, n)),
    ),
  );
}

function node(s, n) {
  const [tone, text] = n.lost
    ? ["bad", "lost"]
    : n.connecting
      ? ["plain", "connecting"]
      : !n.connected
        ? ["bad", "down"]
        : risk(s.survival, s.survival.needed_nodes?.includes(n.id));
  return button(
    [
      nameOf(n),
      state(tone, text),
      n.disks && state("bad", "disk " + n.disks),
      n.syncing && n.connected && state("plain", "syncing"),
      n.self && h("small", "this node"),
    ],
    () => details(n),
    tone,
  );
}

async function details(n) {
  const [tone, short, ...reasons] = mayStop(await get(path`stop-check?node=${n.id}`));
  dialog("Node " + nameOf(n), [
    h(
      "p",
      [
        n.zone,
        n.address,
        n.capacity_bytes ? size(n.capacity_bytes) : "gateway",
        count(n.partitions, "partition"),
        n.version && "granary " + n.version,
      ]
        .filter(Boolean)
        .join(" · "),
    ),
    h("div.row", h("h3", "May it stop?"), state(tone, short)),
    reasons.map(sentence),
    command`granary node stop-check --dry-run ${nameOf(n)}`,
  ]);
}
