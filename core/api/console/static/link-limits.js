// The cluster's maximum lifetime of share links.

import { callAPI, get, hasScope } from "./api.js";
import { button, command, dropdown, field, formDialog, formatDuration, h, section } from "./ui.js";

const day = 86400;
const usualLifetimes = [[1, "1 day"], [7, "7 days"], [30, "30 days"], [365, "1 year"]];

// lifetimeField returns a choice among the lifetimes that a person's new link may have. Its value is in days.
export async function lifetimeField() {
  const seconds = (await get("my/share-limits")).max_lifetime_seconds,
    most = seconds / day || Infinity,
    options = usualLifetimes.filter(([days]) => days <= most);
  if (most < 365 && options.at(-1)?.[0] !== most) options.push([most, formatDuration(seconds)]);
  return dropdown("Valid for", "days", options, Math.min(7, most));
}

export async function lifetimeSection() {
  const seconds = (await get("share-limits")).max_lifetime_seconds;
  return section(
    "Maximum lifetime",
    command`granary share max-lifetime`,
    h("p", seconds ? `A link lasts at most ${formatDuration(seconds)}.` : "The lifetime of links is not limited."),
    hasScope("admin") && button("Change the limit", () => editLifetime(seconds)),
  );
}

const editLifetime = seconds =>
  formDialog(
    "Maximum lifetime of links",
    [
      field("Days, or 0 for no limit", "days", { type: "number", min: 0, value: String(Math.ceil(seconds / day)) }),
      h("p", "This includes existing links. Those that are already older stop working within 10 seconds."),
    ],
    {
      submitLabel: "Save",
      cliCommand: ({ days }) => command`granary share max-lifetime ${days + "d"}`,
      run: ({ days }) => callAPI("PUT", "share-limits", { max_lifetime_seconds: days * day }),
    },
  );
