// The layout planner: shows the live layout, and previews staged or simulated changes.

import { callAPI, get, hasScope, path } from "./api.js";
import { readSize } from "./input.js";
import { migrationCard } from "./overview.js";
import {
  badge,
  bar,
  button,
  capitalize,
  checkbox,
  command,
  copyDialog,
  displayName,
  dropdown,
  field,
  formDialog,
  formatDuration,
  formatSize,
  formatTime,
  groupByZone,
  h,
  link,
  pageHeader,
  pluralize,
  scopeNotice,
  section,
} from "./ui.js";

export default async function (params) {
  const [layout, s] = await Promise.all([get("layout"), get("status?brief")]);
  const head = pageHeader(
    "Layout",
    h(
      "small",
      `Version ${layout.version} · ${pluralize(layout.replicas, "replica")} of ` +
        `${layout.partitions} partitions · ${formatSize(layout.usable_bytes)} usable` +
        (layout.code ? `, or ${formatSize(layout.usable_coded_bytes)} with the erasure code ${layout.code}` : ""),
    ),
    button("Simulate…", async () => openSimulationDialog(await loadMembers(), params)),
    hasScope("admin") && [
      button("Invite a node", inviteNode),
      button("Erasure code…", () => stageCode(layout)),
      button("Change a role", async () => stageRoleChange(await loadMembers()), "primary"),
    ],
  );
  if ("if" in params) return [head, await simulationSection(params)];
  if ("plan" in params) return [head, await planSection()];
  const staged = layout.staged.length + Boolean(layout.staged_params);
  return [
    head,
    migrationCard(s.cluster.layout_change),
    layout.not_ready_reason && h("p.card", capitalize(layout.not_ready_reason)),
    staged &&
      h(
        "div.card",
        h("div.spread", h("h2", pluralize(staged, "staged change")), link("#layout?plan", "Show the plan")),
      ),
    section(
      "Partitions per node",
      command`granary layout show`,
      partitionChart(
        layout.roles.map(r => ({ ...r, id: r.node, partitions_after: r.partitions, gained: 0, lost: 0 })),
      ),
    ),
    !hasScope("admin") && scopeNotice("admin", "Changing the layout"),
  ];
}

// partitionChart draws a bar per node with the partitions that it keeps, gains and loses, on a common scale.
function partitionChart(list) {
  const maxPartitions = Math.max(1, ...list.map(n => n.partitions_after + n.lost));
  const role = n => (n.removed ? "removed" : n.capacity_bytes ? formatSize(n.capacity_bytes) : "gateway");
  return h(
    "div.cards",
    groupByZone(list).map(([zone, members]) =>
      h(
        "div.card",
        h("h3", zone),
        members.map(n =>
          h(
            "div",
            h(
              "div.spread",
              `${displayName(n)} · ${role(n)}`,
              h("small", n.gained + n.lost && `${n.partitions_before} → `, String(n.partitions_after)),
            ),
            bar(
              ["kept", (n.partitions_after - n.gained) / maxPartitions],
              ["good", n.gained / maxPartitions],
              ["leaves", n.lost / maxPartitions],
            ),
          ),
        ),
      ),
    ),
  );
}

function planPreview(r) {
  const notice = tone => n =>
    h(
      "p.card",
      badge(tone, tone === "bad" ? "Cannot apply" : "Warning"),
      capitalize(n.text) + (n.remedy ? "; " + n.remedy : "") + ".",
    );
  if (r.refusals.length) return r.refusals.map(notice("bad"));
  const metricCard = (name, figure, ...notes) =>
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
      metricCard(
        "Survives the loss of",
        capitalize(loss),
        capitalize(more.join("; ")),
        r.survives_before && "Currently: " + r.survives_before,
      ),
      metricCard(
        "Usable capacity",
        formatSize(r.usable.after_bytes),
        "Currently: " + formatSize(r.usable.before_bytes),
      ),
      r.settings.code &&
        metricCard(
          "With the erasure code " + r.settings.code,
          formatSize(r.usable.coded_after_bytes),
          r.usable.coded_before_bytes && "Currently: " + formatSize(r.usable.coded_before_bytes),
        ),
      metricCard(
        "Data movement",
        pluralize(moves.replicas, "replica"),
        formatSize(moves.bytes) +
          (moves.measured ? "" : " if the cluster is full") +
          (moves.seconds ? ", in " + formatDuration(moves.seconds) : ""),
      ),
    ),
    r.warnings.map(notice("warn")),
    h("p", `Capacity: ${r.limit.text}.`),
    h(
      "small.row.legend",
      "Partitions:",
      [
        ["kept", "kept"],
        ["good", "gained"],
        ["leaves", "released"],
      ].map(([tone, text]) => [bar([tone, 1]), text]),
    ),
    partitionChart(r.nodes),
  ];
}

// Simulation

const simulateCommand = v =>
  command`granary layout simulate ${[
    v.zone && ["--add", `new:${v.zone}:${v.size}`],
    v.remove && ["--remove", v.remove.slice(0, 8)],
    v.replicas && ["--replicas", v.replicas],
    v.code && ["--code", v.code],
  ]}`;
// loadMembers is called as a dialog opens, because a refresh keeps the buttons of a header that looks the same.
const loadMembers = async () =>
  groupByZone((await get("status?brief")).nodes.filter(n => !n.removed)).flatMap(([, list]) => list);

const nodeOptions = members => members.map(n => [n.id, `${displayName(n)} (${n.zone ?? "no role"})`]);

const openSimulationDialog = (members, current) =>
  formDialog(
    "Simulate a layout change",
    [
      field("Add a node in zone", "zone", { required: false, value: current.zone }),
      field("Capacity of the new node", "size", { value: current.size ?? "1T" }),
      dropdown("Remove a node", "remove", [["", "None"], ...nodeOptions(members)], current.remove),
      field("Number of replicas", "replicas", {
        required: false,
        type: "number",
        min: 1,
        value: current.replicas,
      }),
      field("Erasure code, such as 2+1 or none", "code", { required: false, value: current.code }),
    ],
    {
      submitLabel: "Simulate",
      cliCommand: simulateCommand,
      run: v => (location.hash = "#layout?if&" + new URLSearchParams(v)),
    },
  );

async function simulationSection(v) {
  let content;
  try {
    const capacity_bytes = v.zone && (await readSize("Capacity", v.size));
    content = planPreview(
      (
        await callAPI("POST", "layout/simulate", {
          add: v.zone ? [{ name: "new", zone: v.zone, capacity_bytes }] : [],
          remove: v.remove ? [v.remove] : [],
          replicas: Number(v.replicas) || undefined,
          code: v.code || undefined,
        })
      ).report,
    );
  } catch (error) {
    content = h("p.empty", capitalize(error.message));
  }
  return section("Simulated layout", simulateCommand(v), content, link("#layout", "Back to the live layout"));
}

// Layout changes

const inviteNode = () =>
  formDialog("Invite a node", h("p", "A join token lets one machine join the cluster."), {
    submitLabel: "Create token",
    cliCommand: () => command`granary node invite`,
    async run() {
      const { token, expires } = await callAPI("POST", "nodes");
      copyDialog(
        "Run this on the new machine",
        `The token can be used once, until ${formatTime(expires)}.`,
        `granary join ${token} --zone ZONE`,
      );
    },
  });

const stageRoleChange = members =>
  formDialog(
    "Change a role",
    [
      dropdown("Node", "node", nodeOptions(members)),
      field("Zone", "zone", { required: false, placeholder: "unchanged" }),
      field("Capacity, such as 1.5T", "size", { required: false, placeholder: "unchanged" }),
      checkbox("Remove the node from the layout instead", "remove"),
      h("small", "No data moves until you apply the plan."),
    ],
    {
      submitLabel: "Stage",
      cliCommand: v =>
        v.remove
          ? command`granary layout remove ${v.node.slice(0, 8)}`
          : command`granary layout assign ${v.node.slice(0, 8)} ${[
              v.zone && ["--zone", v.zone],
              v.size && ["--capacity", v.size],
            ]}`,
      async run({ node, zone, size, remove }) {
        if (remove) await callAPI("POST", "layout/remove", { node });
        else await callAPI("POST", "layout/assign", { node, zone, capacity_bytes: await readSize("Capacity", size) });
        location.hash = "#layout?plan";
      },
    },
  );

// describeCode summarizes one of the planner's code options.
const describeCode = o =>
  [
    `${o.code === "none" ? "None (3 copies)" : o.code}: ${formatSize(o.usable_bytes)}`,
    o.spare < 0 ? "a lost zone loses data" : `${o.spare} to spare after a lost zone`,
    o.rebuild_seconds && "rebuild in " + formatDuration(o.rebuild_seconds),
  ]
    .filter(Boolean)
    .join(", ");

async function stageCode(layout) {
  const { codes } = await get("layout/plan");
  if (!codes.length) return (location.hash = "#layout?if&code=2%2B1");
  formDialog(
    "Choose an erasure code",
    [
      dropdown(
        "Code",
        "code",
        codes.map(o => [o.code, describeCode(o)]),
        layout.code ?? "none",
      ),
      h("small", "The code applies to storage classes other than STANDARD. Nothing changes until you apply the plan."),
    ],
    {
      submitLabel: "Stage",
      cliCommand: v => command`granary layout params --code ${v.code} ${[v.code === "none" && ["--replicas", "3"]]}`,
      async run({ code }) {
        await callAPI("POST", "layout/params", { code, replicas: code === "none" ? 3 : undefined });
        location.hash = "#layout?plan";
      },
    },
  );
}

async function planSection() {
  const r = await get("layout/plan");
  if (r.unchanged) return h("p.empty", "No changes are staged.");
  return section(
    "Plan for version " + r.version,
    command`granary layout plan --details`,
    r.id && h("small", "Plan ID: " + r.id),
    planPreview(r),
    !hasScope("admin")
      ? scopeNotice("admin", "Applying the plan")
      : h(
          "div.row.end",
          button("Discard", discardChanges),
          !r.refusals.length && button("Apply…", () => applyPlan(r), "primary"),
        ),
  );
}

const submitLayoutAction = (action, body) =>
  callAPI("POST", path`layout/${action}`, body).then(() => (location.hash = "#layout"));

const discardChanges = () =>
  formDialog("Discard the staged changes?", h("p", "The live layout is not affected."), {
    submitLabel: "Discard",
    cliCommand: () => command`granary layout revert`,
    run: () => submitLayoutAction("revert"),
  });

const applyPlan = r =>
  formDialog(
    `Apply version ${r.version}?`,
    [
      h("p", "The cluster keeps serving requests during the layout migration."),
      r.warnings.filter(w => w.confirm).map(w => checkbox("I accept: " + w.text, w.code, { required: true })),
    ],
    {
      submitLabel: "Apply",
      cliCommand: v =>
        command`granary layout apply ${["--plan", r.id, Object.keys(v).map(code => ["--confirm", code])]}`,
      run: v =>
        submitLayoutAction("apply", { version: r.version, plan: r.id, confirm: Object.keys(v) }).catch(error => {
          if (error.code !== "layout_changed") throw error;
          throw new Error("Somebody has changed the plan, so nothing was applied. Cancel, and review the new one.");
        }),
    },
  );
