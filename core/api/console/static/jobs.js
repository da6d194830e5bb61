// The background jobs of all nodes. Idle jobs are shown on request, for one node at a time.

import { callAPI, get, hasScope, path } from "./api.js";
import {
  badge,
  bar,
  button,
  command,
  displayName,
  formDialog,
  formatDuration,
  formatNumber,
  formatSize,
  h,
  link,
  pageHeader,
  pluralize,
  section,
  table,
  tabs,
  unreachableNotice,
} from "./ui.js";

const isIdle = j => j.done === j.total && !j.error && !j.paused;

export default async function ({ idle }) {
  const { nodes, unreachable } = await get("cluster/jobs");
  const jobs = nodes.flatMap(node => node.jobs.map(job => ({ ...job, node })));
  const idleJobs = jobs.filter(isIdle),
    idleNode = nodes.find(n => n.id === idle);
  const idleCount = node => idleJobs.filter(j => j.node === node).length;
  return [
    pageHeader("Jobs", command`granary job list`),
    unreachableNotice(unreachable, "jobs"),
    jobTable(
      jobs.filter(j => !isIdle(j)),
      `No job is running on ${nodes.length > 1 ? `any of ${nodes.length} nodes` : displayName(nodes[0])}.`,
    ),
    idleJobs.length &&
      section(
        pluralize(idleJobs.length, "idle job"),
        idleNode && link("#jobs", "Hide"),
        tabs(
          "Idle jobs by node",
          ...nodes.map(n => [`${displayName(n)} (${idleCount(n)})`, path`#jobs?idle=${n.id}`, n === idleNode]),
        ),
        idleNode &&
          jobTable(
            idleJobs.filter(j => j.node === idleNode),
            "No job is idle on this node.",
          ),
      ),
  ];
}

const jobTable = (jobs, placeholder) =>
  table(
    ["Job", "Node", "State", "Progress", "Time left", ""],
    jobs.map(j => [
      h("span.word", j.name),
      h("span.word", displayName(j.node)),
      h("div", jobBadge(j), j.error && h("small", j.error)),
      j.total > j.done && jobProgress(j),
      j.eta_seconds && h("span.word", formatDuration(j.eta_seconds)),
      hasScope("admin") &&
        h(
          "div.row",
          button(j.paused ? "Resume" : "Pause", () => togglePause(j), "link"),
        ),
    ]),
    placeholder,
  );

const jobBadge = j =>
  j.paused
    ? badge("warn", "paused")
    : j.error
      ? badge("warn", "waiting")
      : isIdle(j)
        ? badge("plain", "idle")
        : badge("good", "running");

const jobProgress = j =>
  h(
    "div",
    bar(["grain", j.done / j.total]),
    h(
      "small",
      `${formatNumber(j.done)} of ${formatNumber(j.total)} ${j.unit}`,
      j.bytes_per_second && `, ${formatSize(j.bytes_per_second)}/s`,
    ),
  );

function togglePause(j) {
  const verb = j.paused ? "Resume" : "Pause";
  const note = h("p", "A job stays paused until it is resumed or its node restarts.");
  formDialog(`${verb} ${j.name} on ${displayName(j.node)}?`, note, {
    submitLabel: verb,
    cliCommand: () =>
      j.paused
        ? command`granary job resume ${j.name} --node ${j.node.id.slice(0, 8)}`
        : command`granary job pause ${j.name} --node ${j.node.id.slice(0, 8)}`,
    run: () => callAPI("POST", path`jobs/${j.name}/${verb.toLowerCase()}?node=${j.node.id}`),
  });
}
