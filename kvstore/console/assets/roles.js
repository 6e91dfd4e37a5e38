// The list of roles with their permissions, and its dialogs.

import { change } from "./api.js";
import { escapeBytes, unescapeBytes } from "./bytes.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { actions, badge, empty, field, h, heading, table } from "./dom.js";
import { END, fromFields, keyRange, prefixRange, toFields } from "./ranges.js";
import { canAdminister } from "./session.js";

const ACCESS = { READ: "Read", WRITE: "Write", READWRITE: "Read and write" };

/** `command` creates a button that reloads the page after its action. */
export function rolesCard(roles, command) {
  const permission = (role, each) =>
    h(
      "div.permission",
      badge(ACCESS[each.permType ?? "READ"]),
      h("code", describe(each)),
      role !== "root" &&
        command("Revoke", () => revoke(role, each), {
          label: `Revoke ${describe(each)} from ${role}`,
          tone: "link",
        }),
    );
  const row = ({ name, perm = [] }) => [
    h("strong", name),
    perm.length ? perm.map((each) => permission(name, each)) : h("span.note", "None"),
    actions(
      name !== "root" &&
        command("Grant permission", () => grant(name), { label: `Grant permission to ${name}` }),
      command("Delete", () => deleteRole(name), { label: `Delete role ${name}`, tone: "danger" }),
    ),
  ];
  return h(
    "section.card",
    heading(h("h2", "Roles"), command("Add role", addRole)),
    roles.length
      ? table(["Role", "Permissions", canAdminister() && "Actions"], roles.map(row))
      : empty("No roles."),
  );
}

function describe(permission) {
  const [start, end] = fromFields(permission);
  const key = escapeBytes(start);
  if (end === END) return start === "\0" ? "all keys" : `from ${key}`;
  if (end === keyRange(start)[1]) return `key ${key}`;
  return end === prefixRange(start)[1] ? `prefix ${key}` : `range [${key}, ${escapeBytes(end)})`;
}

function addRole() {
  return formDialog({
    title: "Add role",
    content: field("Name", { name: "name", required: true }),
    action: "Add",
    submit: ({ name }) => change("auth/role/add", { name: name.trim() }),
  });
}

function grant(name) {
  const endField = field("Range end", {
    name: "end",
    hint: "The first key after the range; empty for no end.",
  });
  endField.hidden = true;
  return formDialog({
    title: `Grant permission to ${name}`,
    content: [
      field("Access", { name: "permType", options: ACCESS }),
      field("Match", {
        name: "scope",
        options: { prefix: "Prefix", key: "Exact key", range: "Range" },
        onchange: ({ target }) => (endField.hidden = target.value !== "range"),
      }),
      field("Key", { name: "key", hint: "An empty prefix matches all keys." }),
      endField,
    ],
    action: "Grant",
    submit({ permType, scope, key, end }) {
      const start = unescapeBytes(key);
      if (!start && scope !== "prefix") throw new Error("Enter a key.");
      const range = {
        prefix: prefixRange(start),
        key: keyRange(start),
        range: [start, unescapeBytes(end) || END],
      }[scope];
      if (range[0] >= range[1]) throw new Error("The range end must come after the key.");
      return change("auth/role/grant", { name, perm: { permType, ...toFields(range) } });
    },
  });
}

function revoke(role, permission) {
  const { key, range_end } = permission;
  const text = [`The role ${role} loses its access to `, h("code", describe(permission)), "."];
  return confirmDialog("Revoke this permission?", text, "Revoke", () =>
    change("auth/role/revoke", { role, key, range_end }),
  );
}

function deleteRole(role) {
  const text = "Its users lose its permissions at once.";
  return confirmDialog(`Delete role ${role}?`, text, "Delete", () =>
    change("auth/role/delete", { role }),
  );
}
