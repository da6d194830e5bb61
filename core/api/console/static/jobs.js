// The background jobs of the node.

import { call, get, may, path } from "./api.js";
import { ask, bar, button, command, duration, h, number, size, state, table, title } from "./ui.js";

export const live = true;

const idle = j => j.done === j.total && !j.cause && !j.paused;

export default async function () {
  const jobs = await get("jobs");
  return [
    title("Jobs of this node", command`granary job list`),
    table(
      ["Job", "State", "Progress", "Time left", ""],
      jobs.map(j => [
        j.name,
        h("div", stateOf(j), j.cause && h("small", j.cause)),
        j.total > j.done && progress(j),
        j.eta_seconds && duration(j.eta_seconds),
        may("admin") &&
          h(
            "div.row",
            button(j.paused ? "Resume" : "Pause", () => steer(j), "link"),
          ),
      ]),
      "This node has no background work.",
    ),
  ];
}

const stateOf = j =>
  j.paused
    ? state("warn", "paused")
    : j.cause
      ? state("warn", "waiting")
      : idle(j)
        ? state("plain", "idle")
        : state("good", "running");

const progress = j =>
  h(
    "div",
    bar(["grain", j.done / j.total]),
    h(
      "small",
      `${number(j.done)} of ${number(j.total)} ${j.unit}`,
      j.bytes_per_second && `, ${size(j.bytes_per_second)}/s`,
    ),
  );

function steer(j) {
  const verb = j.paused ? "Resume" : "Pause";
  ask(`${verb} ${j.name}?`, h("p", "A paused job waits until it is resumed, or the node starts again."), {
    verb,
    same: () => (j.paused ? command`granary job resume ${j.name}` : command`granary job pause ${j.name}`),
    run: () => call("POST", path`jobs/${j.name}/${verb.toLowerCase()}`),
  });
}
