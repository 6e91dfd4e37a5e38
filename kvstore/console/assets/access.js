// The page "Access": authentication, users and roles.

import { call, change, userName } from "./api.js";
import { confirmDialog } from "./dialogs.js";
import { badge, button, field, form, h, heading, href } from "./dom.js";
import { liveView } from "./live.js";
import { rolesCard } from "./roles.js";
import { canAdminister, session } from "./session.js";
import { usersCard } from "./users.js";

const LISTED_MAX = 50;
const INTERVAL_MS = 10000;

/** Returns the names of the users and roles that the user may see. */
async function loadNames(signal) {
  if (!session.root) {
    const { roles = [] } = await call("auth/user/get", { name: userName() }, signal);
    return { users: [userName()], roles };
  }
  const { users = [] } = await call("auth/user/list", {}, signal);
  const { roles = [] } = await call("auth/role/list", {}, signal);
  return { users, roles };
}

export function accessPage(parameters, signal) {
  const wanted = parameters.get("name")?.trim() ?? "";
  const matches = (name) => name.toLowerCase().includes(wanted.toLowerCase());
  const command = (text, run, options) =>
    canAdminister() && button(text, () => run().then(view.refresh), options);

  function loadDetails(names, operation, argument) {
    const load = async (name) => ({
      name,
      ...(await call(operation, { [argument]: name }, signal)),
    });
    return Promise.all(names.slice(0, LISTED_MAX).map(load));
  }

  async function render() {
    const names = await loadNames(signal);
    const [users, roles] = [names.users.filter(matches), names.roles.filter(matches)];
    return [
      Math.max(users.length, roles.length) > LISTED_MAX &&
        h(
          "p.notice.warn",
          `Only the first ${LISTED_MAX} names are shown. Use the filter to see others.`,
        ),
      usersCard(await loadDetails(users, "auth/user/get", "name"), names.roles, command),
      rolesCard(await loadDetails(roles, "auth/role/get", "role"), command),
    ];
  }

  const view = liveView(signal, render, INTERVAL_MS);
  const title = heading(
    h(
      "h1",
      "Access ",
      session.auth ? badge("Authentication on", "good") : badge("Authentication off", "warn"),
    ),
    canAdminister() &&
      (session.auth
        ? button("Disable authentication", disable, { tone: "danger" })
        : button("Enable authentication", enable)),
  );
  const filter = form(
    "filter",
    (values) => (location.hash = href("access", values)),
    field("Name contains", { name: "name", value: wanted, placeholder: "All users and roles" }),
    h("button", "Find"),
  );
  const limited = h("p.note", "These are your own roles. Managing users requires the role root.");
  return { content: [title, session.root ? filter : limited, view.element] };
}

function enable() {
  const text =
    "Clients without a user are then refused. The user root must exist and have the role root.";
  return confirmDialog("Enable authentication?", text, "Enable", () => change("auth/enable"));
}

function disable() {
  const text = "Every client that reaches the cluster can then read and change everything.";
  return confirmDialog("Disable authentication?", text, "Disable", () => change("auth/disable"));
}
