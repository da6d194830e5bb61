// The node's background jobs.

import { callAPI, get, hasScope, path } from "./api.js";
import {
  badge,
  bar,
  button,
  command,
  formDialog,
  formatDuration,
  formatNumber,
  formatSize,
  h,
  pageHeader,
  table,
} from "./ui.js";

export const live = true;

const isIdle = j => j.done === j.total && !j.cause && !j.paused;

export default async function () {
  const jobs = await get("jobs");
  return [
    pageHeader("Jobs on this node", command`granary job list`),
    table(
      ["Job", "State", "Progress", "Time left", ""],
      jobs.map(j => [
        j.name,
        h("div", jobBadge(j), j.cause && h("small", j.cause)),
        j.total > j.done && jobProgress(j),
        j.eta_seconds && formatDuration(j.eta_seconds),
        hasScope("admin") &&
          h(
            "div.row",
            button(j.paused ? "Resume" : "Pause", () => togglePause(j), "link"),
          ),
      ]),
      "No background jobs on this node.",
    ),
  ];
}

const jobBadge = j =>
  j.paused
    ? badge("warn", "paused")
    : j.cause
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
  formDialog(`${verb} ${j.name}?`, h("p", "A job stays paused until it is resumed or the node restarts."), {
    submitLabel: verb,
    cliCommand: () =>
      j.paused ? command`granary job resume ${j.name}` : command`granary job pause ${j.name}`,
    run: () => callAPI("POST", path`jobs/${j.name}/${verb.toLowerCase()}`),
  });
}
