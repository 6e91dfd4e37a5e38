// The list of users, and its dialogs.

import { change, signIn, userName } from "./api.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { actions, badge, checkbox, empty, field, h, heading, table, toast } from "./dom.js";
import { canAdminister, session } from "./session.js";

/** `command` creates a button that reloads the page after its action. */
export function usersCard(users, allRoles, command) {
  const row = ({ name, roles = [] }) => [
    h("strong", name),
    roles.length ? roles.map((role) => [badge(role), " "]) : h("span.note", "None"),
    actions(
      command("Roles", () => editRoles(name, roles, allRoles), { label: `Roles of ${name}` }),
      command("Password", () => changePassword(name), { label: `Password of ${name}` }),
      command("Delete", () => deleteUser(name), { label: `Delete user ${name}`, tone: "danger" }),
    ),
  ];
  return h(
    "section.card",
    heading(h("h2", "Users"), command("Add user", addUser)),
    users.length
      ? table(["User", "Roles", canAdminister() && "Actions"], users.map(row))
      : empty("No users."),
  );
}

function passwordFields(properties) {
  const common = { type: "password", autocomplete: "new-password" };
  return [
    field("Password", { name: "password", ...common, ...properties }),
    field("Repeat password", { name: "repeated", ...common }),
  ];
}

function confirmedPassword({ password, repeated }) {
  if (password !== repeated) throw new Error("The passwords differ.");
  return password;
}

function addUser() {
  return formDialog({
    title: "Add user",
    content: [
      field("Name", { name: "name", required: true }),
      passwordFields({
        hint: "Without a password, the user needs a client certificate and cannot use the console.",
      }),
    ],
    action: "Add",
    submit(values) {
      const password = confirmedPassword(values);
      return change("auth/user/add", {
        name: values.name.trim(),
        password,
        options: { no_password: !password },
      });
    },
  });
}

function changePassword(name) {
  return formDialog({
    title: `Change the password of ${name}`,
    content: passwordFields({ required: true }),
    action: "Change",
    async submit(values) {
      const password = confirmedPassword(values);
      await change("auth/user/changepw", { name, password });
      if (session.auth && name === userName()) await signIn(name, password);
      toast("Changed the password.");
    },
  });
}

function editRoles(name, current, allRoles) {
  const roles = [...new Set(["root", ...allRoles])];
  const granted = new Set(current);
  return formDialog({
    title: `Roles of ${name}`,
    content: roles.map((role, index) =>
      checkbox(role, { name: `role${index}`, checked: granted.has(role) }),
    ),
    action: "Save",
    async submit(values) {
      // root is last: users who revoke it from themselves can make no further change.
      for (const [index, role] of [...roles.entries()].reverse()) {
        const wanted = `role${index}` in values;
        if (wanted && !granted.has(role)) {
          await change("auth/user/grant", { user: name, role });
          granted.add(role);
        } else if (!wanted && granted.has(role)) {
          await change("auth/user/revoke", { name, role });
          granted.delete(role);
        }
      }
    },
  });
}

function deleteUser(name) {
  const text = "Its clients lose their access at once.";
  return confirmDialog(`Delete user ${name}?`, text, "Delete", () =>
    change("auth/user/delete", { name }),
  );
}
