// Starts the console: navigation, the reports, and the notices that all pages show.

import { call } from "./api.js";
import { callsPage } from "./calls.js";
import { formDialog } from "./dialogs.js";
import { badge, button, fill, h, sentence } from "./dom.js";
import { addressedPage, markPage, setUpHeader } from "./frame.js";
import { followGroup, group, reportView } from "./group.js";
import { jobsPage } from "./jobs.js";
import { logPage } from "./log.js";
import { overviewPage } from "./overview.js";
import { statePage } from "./state.js";
import { timersPage } from "./timers.js";

// A page gets the address's parameters and a signal that is aborted when the user leaves it. It
// returns { content }, and `navigate` if it can show other parameters without being created again.
const PAGES = new Map([
  ["overview", { title: "Overview", create: overviewPage }],
  ["state", { title: "State", create: statePage }],
  ["log", { title: "Log", create: logPage }],
  ["timers", { title: "Timers", create: timersPage }],
  ["jobs", { title: "Jobs", create: jobsPage }],
  ["calls", { title: "Calls", create: callsPage }],
]);

const main = document.querySelector("main");
let current = null;

function showPage() {
  const [name, parameters] = addressedPage(PAGES);
  if (current?.name === name && current.navigate) return current.navigate(parameters);
  const isFirst = current === null;
  current?.left.abort();
  const left = new AbortController();
  const { title, create } = PAGES.get(name);
  current = { name, left, ...create(parameters, left.signal) };
  markPage(name, `${title} · Raftyard`);
  fill(main, current.content);
  if (!isFirst) main.focus({ preventScroll: true });
}

function notices() {
  const { state, text, detail } = group.development?.release ?? {};
  return [
    group.error && h("p.notice.warn", sentence(group.error)),
    state === "restarting" && h("p.notice.accent", text),
    state === "refused" &&
      h(
        "div.notice.bad",
        h("strong", text),
        " Correct the source.",
        h("pre", { tabIndex: 0 }, detail),
      ),
  ];
}

function machineName() {
  const machine = group.development?.machine;
  const name = h("span.mono.note.machine", machine);
  return machine && [name, " ", badge("dev", "accent"), " ", button("Reset data", confirmReset)];
}

function confirmReset() {
  formDialog({
    title: "Reset the data",
    content: h("p", "All members start again with an empty state."),
    action: "Delete the data",
    danger: true,
    submit: () => call("reset"),
  });
}

/** The first click's work can end before the second, which would repeat it or hit the next row. */
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

const forever = new AbortController().signal;
fill(document.getElementById("banner"), reportView(forever, "div", notices));
fill(document.getElementById("account"), reportView(forever, "span", machineName));
setUpHeader(PAGES);
addEventListener("click", ignoreSecondClick, { capture: true });
addEventListener("hashchange", showPage);
showPage();
followGroup();
