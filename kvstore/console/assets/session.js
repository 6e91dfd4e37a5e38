// The console's mode and the user's permissions. They decide what the pages offer; the server
// checks every request itself.

import { call, signIn, userName } from "./api.js";
import { formDialog } from "./dialogs.js";
import { field } from "./dom.js";
import { ALL_KEYS, fromFields, intersect, merge } from "./ranges.js";

export const session = {
  readOnly: false,
  auth: false,
  learner: false,
  hasLeader: true,
  root: false,
  readable: [],
  writable: [],
};

export const canAdminister = () => session.root && !session.readOnly;
export const readableParts = (range) => intersect(session.readable, range);

/** Returns whether the user may write any key of a range. */
export function canWrite(range = ALL_KEYS) {
  return !session.readOnly && intersect(session.writable, range).length > 0;
}

export async function loadPermissions() {
  Object.assign(session, { root: true, readable: [ALL_KEYS], writable: [ALL_KEYS] });
  // Roles cannot be read without a leader.
  if (!session.auth || !session.hasLeader || userName() === "root") return;
  const { roles = [] } = await call("auth/user/get", { name: userName() });
  if (roles.includes("root")) return;
  const responses = await Promise.all(roles.map((role) => call("auth/role/get", { role })));
  const permissions = responses.flatMap(({ perm = [] }) => perm);
  const ranges = (access) =>
    merge(permissions.filter(({ permType = "READ" }) => permType.includes(access)).map(fromFields));
  Object.assign(session, { root: false, readable: ranges("READ"), writable: ranges("WRITE") });
}

/** Asks for name and password until they are accepted. */
export function signInDialog({ cancelable = false } = {}) {
  return formDialog({
    title: "Sign in",
    content: [
      field("User", {
        name: "user",
        value: userName() ?? "",
        required: true,
        autocomplete: "username",
      }),
      field("Password", { name: "password", type: "password", autocomplete: "current-password" }),
    ],
    action: "Sign in",
    cancelable,
    submit: ({ user, password }) =>
      signIn(user, password).catch((error) => {
        if (error.message !== "authentication is not enabled") throw error;
      }),
  });
}
