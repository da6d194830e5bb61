// The layout planner: the live layout, or a picture of what a change would do.

import { call, get, may, path } from "./api.js";
import { migration } from "./overview.js";
import {
  ask,
  bar,
  button,
  byZone,
  capital,
  check,
  choice,
  command,
  count,
  duration,
  field,
  h,
  link,
  nameOf,
  needs,
  parseSize,
  reveal,
  section,
  size,
  state,
  time,
  title,
} from "./ui.js";

export default async function (params) {
  const [layout, s] = await Promise.all([get("layout"), get("status?brief")]);
  const members = byZone(s.nodes.filter(n => !n.removed)).flatMap(([, list]) => list);
  const head = title(
    "Layout",
    h(
      "small",
      `Version ${layout.version} · ${count(layout.replicas, "replica")} of ` +
        `${layout.partitions} partitions · holds ${size(layout.usable_bytes)}`,
    ),
    button("What if…", () => imagine(members, params)),
    may("admin") && [
      button("Invite a node", invite),
      button("Change a node", () => stage(members), "primary"),
    ],
  );
  if ("if" in params) return [head, await simulation(params)];
  if ("plan" in params) return [head, await plan()];
  const staged = layout.staged.length + Boolean(layout.staged_params);
  return [
    head,
    migration(s.cluster.layout_change),
    layout.missing && h("p.card", capital(layout.missing)),
    staged &&
      h(
        "div.card",
        h("div.spread", h("h2", count(staged, "staged change")), link("#layout?plan", "Show the plan")),
      ),
    section(
      "Partitions on each node",
      command`granary layout show`,
      picture(
        layout.roles.map(r => ({ ...r, id: r.node, partitions_after: r.partitions, gained: 0, lost: 0 })),
      ),
    ),
    !may("admin") && needs("admin", "Changing the layout"),
  ];
}

// picture draws the partitions that each node keeps, gains and loses, all to one scale.
function picture(list) {
  const most = Math.max(1, ...list.map(n => n.partitions_after + n.lost));
  const role = n => (n.removed ? "leaves" : n.capacity_bytes ? size(n.capacity_bytes) : "gateway");
  return h(
    "div.cards",
    byZone(list).map(([zone, members]) =>
      h(
        "div.card",
        h("h3", zone),
        members.map(n =>
          h(
            "div",
            h(
              "div.spread",
              `${nameOf(n)} · ${role(n)}`,
              h("small", n.gained + n.lost && `${n.partitions_before} → `, String(n.partitions_after)),
            ),
            bar(
              ["kept", (n.partitions_after - n.gained) / most],
              ["good", n.gained / most],
              ["leaves", n.lost / most],
            ),
          ),
        ),
      ),
    ),
  );
}

function preview(r) {
  const notice = tone => n =>
    h(
      "p.card",
      state(tone, tone === "bad" ? "Not possible" : "Warning"),
      capital(n.text) + (n.remedy ? "; " + n.remedy : "") + ".",
    );
  if (r.refusals.length) return r.refusals.map(notice("bad"));
  const fact = (name, figure, ...notes) =>
    h(
      "div.card",
      h("h3", name),
      h("p.figure", figure),
      notes.map(note => note && h("small", note)),
    );
  const [loss, ...more] = r.survives.split("; "),
    moves = r.migration;
  return [
    h(
      "div.cards",
      fact(
        "Survives the loss of",
        capital(loss),
        capital(more.join("; ")),
        r.survives_before && "Now: " + r.survives_before,
      ),
      fact("Holds", size(r.usable.after_bytes), "Now: " + size(r.usable.before_bytes)),
      fact(
        "Moves",
        count(moves.replicas, "replica"),
        size(moves.bytes) +
          (moves.measured ? "" : " if it is full") +
          (moves.seconds ? ", in " + duration(moves.seconds) : ""),
      ),
    ),
    r.warnings.map(notice("warn")),
    h("p", `Capacity: ${r.limit.text}.`),
    h(
      "small.row.legend",
      "Partitions that",
      [
        ["kept", "stay"],
        ["good", "come"],
        ["leaves", "go"],
      ].map(([tone, text]) => [bar([tone, 1]), text]),
    ),
    picture(r.nodes),
  ];
}

// What if

const simulateCommand = v =>
  command`granary layout simulate ${[
    v.zone && ["--add", `new:${v.zone}:${v.size}`],
    v.remove && ["--remove", v.remove.slice(0, 8)],
    v.replicas && ["--replicas", v.replicas],
  ]}`;
const options = members => members.map(n => [n.id, `${nameOf(n)} (${n.zone ?? "no role"})`]);

const imagine = (members, now) =>
  ask(
    "What if…",
    [
      field("A new node were in the site", "zone", { required: false, value: now.zone }),
      field("With the capacity", "size", { value: now.size ?? "1T" }),
      choice("This node left", "remove", [["", "None"], ...options(members)], now.remove),
      field("The number of replicas were", "replicas", {
        required: false,
        type: "number",
        min: 1,
        value: now.replicas,
      }),
    ],
    {
      verb: "Show",
      same: simulateCommand,
      run: v => (location.hash = "#layout?if&" + new URLSearchParams(v)),
    },
  );

async function simulation(v) {
  let content;
  try {
    content = preview(
      (
        await call("POST", "layout/simulate", {
          add: v.zone ? [{ name: "new", zone: v.zone, capacity_bytes: parseSize(v.size) }] : [],
          remove: v.remove ? [v.remove] : [],
          replicas: Number(v.replicas) || undefined,
        })
      ).report,
    );
  } catch (error) {
    content = h("p.empty", capital(error.message));
  }
  return section("What would be", simulateCommand(v), content, link("#layout", "Back to the live layout"));
}

// Changes

const invite = () =>
  ask("Invite a node", h("p", "A token lets one machine join the cluster."), {
    verb: "Make token",
    same: () => command`granary node invite`,
    async run() {
      const { token, expires } = await call("POST", "nodes");
      reveal(
        "Run this on the new machine",
        `It works once, until ${time(expires)}.`,
        `granary join ${token} --zone ZONE`,
      );
    },
  });

const stage = members =>
  ask(
    "Change a node",
    [
      choice("Node", "node", options(members)),
      field("Site", "zone", { required: false, placeholder: "unchanged" }),
      field("Capacity, such as 1.5T", "size", { required: false, placeholder: "unchanged" }),
      check("Take it out of the layout instead", "remove"),
      h("small", "No data moves until you apply the plan."),
    ],
    {
      verb: "Stage",
      same: v =>
        v.remove
          ? command`granary layout remove ${v.node.slice(0, 8)}`
          : command`granary layout assign ${v.node.slice(0, 8)} ${[
              v.zone && ["--zone", v.zone],
              v.size && ["--capacity", v.size],
            ]}`,
      async run({ node, zone, size, remove }) {
        if (remove) await call("POST", "layout/remove", { node });
        else await call("POST", "layout/assign", { node, zone, capacity_bytes: parseSize(size || "0") });
        location.hash = "#layout?plan";
      },
    },
  );

async function plan() {
  const r = await get("layout/plan");
  if (r.unchanged) return h("p.empty", "No changes are staged.");
  return section(
    "Plan of version " + r.version,
    command`granary layout plan`,
    preview(r),
    !may("admin")
      ? needs("admin", "Applying it")
      : h(
          "div.row.end",
          button("Discard", discard),
          !r.refusals.length && button("Apply…", () => apply(r), "primary"),
        ),
  );
}

const finish = (how, body) => call("POST", path`layout/${how}`, body).then(() => (location.hash = "#layout"));

const discard = () =>
  ask("Discard the staged changes?", h("p", "The live layout stays as it is."), {
    verb: "Discard",
    same: () => command`granary layout revert`,
    run: () => finish("revert"),
  });

const apply = r =>
  ask(
    `Apply version ${r.version}?`,
    [
      h("p", "Data moves while clients go on."),
      r.warnings.filter(w => w.confirm).map(w => check("I accept: " + w.text, w.code, { required: true })),
    ],
    {
      verb: "Apply",
      same: v => command`granary layout apply ${Object.keys(v).map(code => ["--confirm", code])}`,
      run: v => finish("apply", { version: r.version, confirm: Object.keys(v) }),
    },
  );
