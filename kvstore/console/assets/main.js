// Starts the console: theme, navigation, and the state of the connection.

import { accessPage } from "./access.js";
import { call, signOut, userName } from "./api.js";
import { clusterPage } from "./cluster.js";
import { badge, button, empty, fill, h, sentence } from "./dom.js";
import { addressedPage, markPage, setUpHeader } from "./frame.js";
import { keysPage } from "./keys.js";
import { leasesPage } from "./leases.js";
import { INTERVAL_MS, patch, sleep } from "./live.js";
import { locksPage } from "./locks.js";
import { loadPermissions, session, signInDialog } from "./session.js";
import { watchPage } from "./watch.js";

// A page gets the address's parameters and a signal that is aborted when the user leaves it. It
// returns { content }, and `navigate` if it can show other parameters without being created again.
const PAGES = new Map([
  ["cluster", { title: "Cluster", create: clusterPage }],
  ["keys", { title: "Keys", create: keysPage }],
  ["watch", { title: "Watch", create: watchPage }],
  ["leases", { title: "Leases", create: leasesPage }],
  ["locks", { title: "Locks", create: locksPage }],
  ["access", { title: "Access", create: accessPage }],
]);
const SESSION_TIMEOUT_MS = 8000;
const NO_LEADER =
  "This member has no leader. Its data may be outdated, and changes are not possible.";
const LEARNER =
  "This member is a learner and does not serve clients. Open the console of a voting member.";

const main = document.querySelector("main");
let current = null;
let loadedFor = null;
let shownFor = null;

function showPage({ recreate = false } = {}) {
  const [name, parameters] = addressedPage(PAGES);
  if (!recreate && current?.name === name && current.navigate) return current.navigate(parameters);
  current?.left.abort();
  const left = new AbortController();
  const { title, create } = PAGES.get(name);
  const page = session.learner ? { content: empty(LEARNER) } : create(parameters, left.signal);
  current = { name, left, ...page };
  markPage(name, `${title} · kvstore`);
  fill(main, page.content);
  if (!recreate) main.focus({ preventScroll: true });
}

function showAccount() {
  const leave = () => {
    signOut();
    location.reload();
  };
  fill(
    document.getElementById("account"),
    session.readOnly && badge("Read-only", "warn"),
    session.auth && [h("span.user", userName()), button("Sign out", leave)],
  );
}

function showBanner(text) {
  patch(document.getElementById("banner"), h("div", text && h("p.notice.warn", text)));
}

async function checkSession() {
  try {
    Object.assign(session, await call("session", {}, AbortSignal.timeout(SESSION_TIMEOUT_MS)));
    showBanner(!session.hasLeader && NO_LEADER);
    const identity = JSON.stringify([userName(), session.auth, session.readOnly, session.learner]);
    if (identity === loadedFor) return;
    await loadPermissions();
    if (session.hasLeader) loadedFor = identity;
    const view = JSON.stringify([identity, session.root]);
    if (view === shownFor) return;
    shownFor = view;
    showAccount();
    showPage({ recreate: true });
  } catch (error) {
    if (!error.needsToken) return showBanner(`${sentence(error)} Reconnecting…`);
    showBanner(null);
    await signInDialog();
    await checkSession();
  }
}

setUpHeader(PAGES);
addEventListener("hashchange", () => current && showPage());
while (true) {
  await checkSession();
  await sleep(INTERVAL_MS);
}
