// The operator's dialogs for new users and groups, and for their places.

import { callAPI, get, hasScope, path } from "./api.js";
import { readSize, toLowerName } from "./input.js";
import { inviteNewUser } from "./invite.js";
import { checkbox, command, dropdown, field, formatSize, formDialog, h, showStatus } from "./ui.js";

const quotaText = bytes => (bytes ? formatSize(bytes).replace(".0 ", " ") : "");
const quotaField = (bytes, required = true) =>
  field("Storage limit", "quota", { value: quotaText(bytes), placeholder: "100 GB", required });

// parseQuota returns the quota in bytes. The field shows the initial value rounded, which must not change it.
async function parseQuota(text, initial) {
  const bytes = text === quotaText(initial) ? initial : await readSize("Storage limit", text);
  if (!bytes) throw new Error("Enter a storage limit with its unit, such as 100 GB.");
  return bytes;
}

const placeCommand = (owner, { quota, bucket }) =>
  command`granary place create ${[
    owner,
    quota && "--quota=" + quota.replace(" ", ""),
    bucket && "--name=" + bucket,
  ]}`;

// createFirstPlace creates the place of a new user or group. If that fails, it adds a field for another name.
async function createFirstPlace(place, placeFields) {
  try {
    await callAPI("POST", "places", { ...place, bucket: toLowerName(place.bucket ?? "") });
  } catch (error) {
    if (place.bucket === undefined) placeFields.append(field("Name of the place", "bucket", { required: false }));
    throw new Error(`The ${place.owner.replace("/", " ")} was created, but not the place: ${error.message}`);
  }
}

export async function createUser() {
  const [allGroups, { quota_bytes: initial }] = await Promise.all([get("identities?kind=group"), get("default-quota")]);
  // A group with a scope makes its members operators, so only the scope admin can add to it.
  const groups = allGroups.filter(g => !g.scope || hasScope("admin")).map(g => g.id.split("/")[1]);
  const nameField = field("Name", "name", { placeholder: "anna" }),
    groupField = dropdown("Group", "group", [["", "None"], ...groups.map(name => [name, name])]),
    placeFields = h("div.stack", { hidden: !initial }, quotaField(initial, false));
  let created = false;

  formDialog(
    "New user",
    [
      nameField,
      groupField,
      checkbox("Create a private place for their files", "place", {
        checked: initial > 0,
        onchange: event => (placeFields.hidden = !event.target.checked),
      }),
      placeFields,
      checkbox("Create an invitation to sign in with a password", "invite", { checked: true }),
    ],
    {
      submitLabel: "Create",
      cliCommand: v => [
        !created &&
          h("div", command`granary user create ${[toLowerName(v.name) || "NAME", v.group && "--group=" + v.group]}`),
        v.place && placeCommand("user/" + (toLowerName(v.name) || "NAME"), v),
      ],
      async run(v) {
        const name = toLowerName(v.name),
          owner = "user/" + name,
          quota_bytes = v.place && (await parseQuota(v.quota, initial));

        // If the place fails, the dialog stays open, and submitting it again continues with the same user.
        if (!created) await callAPI("POST", "identities", { id: owner, add_groups: v.group ? [v.group] : [] });
        created = nameField.control.readOnly = groupField.control.disabled = true;
        if (v.place) await createFirstPlace({ owner, quota_bytes, bucket: v.bucket }, placeFields);
        if (v.invite) await inviteNewUser(name);
      },
    },
  );
}

export async function createGroup() {
  const [users, { quota_bytes: initial }] = await Promise.all([get("identities?kind=user"), get("default-quota")]);
  const nameField = field("Name", "name", { placeholder: "family" }),
    members = users.map(({ id }) => checkbox(id.split("/")[1], id)),
    membersToAdd = () => members.map(label => label.control).filter(box => box.checked && !box.disabled),
    placeFields = h("div.stack", quotaField(initial, false));
  let created = false;

  formDialog(
    "New group",
    [
      nameField,
      members.length && h("div.stack", { role: "group", "aria-label": "Members" }, h("h3", "Members"), members),
      h("h3", "Files"),
      checkbox("Create a shared place for their files", "place", {
        checked: true,
        onchange: event => (placeFields.hidden = !event.target.checked),
      }),
      placeFields,
    ],
    {
      submitLabel: "Create",
      cliCommand: v => [
        !created && h("div", command`granary group create ${toLowerName(v.name) || "NAME"}`),
        membersToAdd().map(box => h("div", command`granary group add ${[toLowerName(v.name) || "NAME", box.name]}`)),
        v.place && placeCommand("group/" + (toLowerName(v.name) || "NAME"), v),
      ],
      async run(v) {
        const name = toLowerName(v.name),
          owner = "group/" + name,
          quota_bytes = v.place && (await parseQuota(v.quota, initial));

        // Each step locks its field, so that submitting the dialog again after a failure continues with the next.
        if (!created) await callAPI("POST", "identities", { id: owner });
        created = nameField.control.readOnly = true;
        for (const box of membersToAdd()) {
          await callAPI("POST", path`identities/${box.name}`, { add_groups: [name] });
          box.disabled = true;
        }
        if (v.place) await createFirstPlace({ owner, quota_bytes, bucket: v.bucket }, placeFields);
      },
    },
  );
}

// editPlace creates the place of a user or group, or changes its quota.
export async function editPlace(owner) {
  const [identity, defaults] = await Promise.all([get(path`identities/${owner}`), get("default-quota")]);
  const [kind, name] = owner.split("/"),
    place = identity.places?.[0],
    initial = place ? place.quota_bytes : (identity.quota_bytes ?? defaults.quota_bytes);
  formDialog(
    `${kind === "user" ? "Private" : "Shared"} place for ${name}`,
    [
      h("p", `Here, ${kind === "user" ? name : "all members of " + name} can add, read and delete files.`),
      field("Name of the place", "bucket", {
        value: place?.bucket,
        readonly: Boolean(place),
        placeholder: name,
        required: false,
      }),
      quotaField(initial),
    ],
    {
      submitLabel: place ? "Save" : "Create place",
      cliCommand: v => placeCommand(owner, v),
      async run({ bucket, quota }) {
        if (place && quota === quotaText(initial)) return; // somebody else may have changed it
        const quota_bytes = await parseQuota(quota, initial),
          saved = await callAPI("POST", "places", { owner, bucket: toLowerName(bucket), quota_bytes });
        showStatus(`The place ${saved.bucket} can hold ${quotaText(saved.quota_bytes)}.`);
      },
    },
  );
}
