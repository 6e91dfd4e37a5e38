// The page "Jobs": the counts of each queue, and its jobs in one state.

import { call } from "./api.js";
import { confirmDialog } from "./dialogs.js";
import {
  actions,
  button,
  empty,
  errorBox,
  fill,
  h,
  heading,
  href,
  table,
  toast,
} from "./dom.js";
import { number } from "./format.js";
import { group, reportView } from "./group.js";
import { relative } from "./units.js";

const STATES = new Map([
  ["free", "Free"],
  ["claimed", "Claimed"],
  ["delayed", "Delayed"],
  ["failed", "Failed"],
]);
const PAGE_JOBS = 100;
const SUMMARY_CHARACTERS = 120;

/** Returns null if the group has no queue, or if the member's release does not report queues. */
export function queueCounts({ jobs }) {
  const row = ([queue, counts]) => [
    h("strong", queue),
    ...[...STATES.keys()].map((state) => {
      const count = number(counts[state]);
      return h(
        "a",
        { href: href("jobs", { queue, state }), ariaLabel: `${count} ${state} in ${queue}` },
        state === "failed" && counts.failed ? h("strong.bad", count) : count,
      );
    }),
  ];
  const rows = Object.entries(jobs).map(row);
  if (!rows.length) return null;
  return h("section.card", h("h2", "Queues"), table(["Queue", ...STATES.values()], rows));
}

export function jobsPage(parameters, signal) {
  const [queue, state] = [parameters.get("queue"), parameters.get("state")];
  const isChosen = queue !== null && STATES.has(state);
  const counts = reportView(signal, "div", () => {
    if (!group.report) return !group.error && empty("Loading…");
    const queues = queueCounts(group.report);
    if (!queues) return empty(`${group.report.reporter} reports no queues.`);
    return [queues, !isChosen && empty("Select a number to list those jobs.")];
  });
  const list = isChosen && jobList(queue, state, Number(parameters.get("after")), signal);
  return { content: [heading(h("h1", "Jobs")), counts, list] };
}

/** The list is loaded on request only: that can scan the queue, and rows should not move. */
function jobList(queue, state, after, signal) {
  const content = h("div", empty("Loading…"));
  let methodPrefix = "";

  async function change(command, id, done) {
    const request = { method: methodPrefix + command, arguments: { id: String(id) } };
    const { status, text } = await call("command", request).finally(load);
    if (status === "refused") throw new Error(JSON.parse(text));
    if (status === "failed") throw new Error(text);
    toast(`Job ${id} ${JSON.parse(text)?.state === null ? "had already left the queue" : done}.`);
  }

  function discard(id) {
    const command = state === "failed" ? "discard_failed" : "discard_item";
    const text = "This cannot be undone. A worker that is running the job is not interrupted.";
    confirmDialog(`Discard job ${id}?`, text, "Discard", () => change(command, id, "was discarded"));
  }

  const detail = { claimed: "Worker", delayed: "Due" }[state];
  const due = (timeMs) => relative(timeMs, group.report?.time_ms || Date.now());
  const row = ({ id, item, deliveries, worker, visible_ms: visibleMs }) => [
    String(id),
    itemView(item),
    number(deliveries),
    ...(detail ? [worker ? h("span.mono", worker) : due(visibleMs)] : []),
    actions(
      state === "failed" &&
        button("Retry", () => change("retry_failed", id, "is back in the queue"), {
          label: `Retry job ${id}`,
        }),
      button("Discard", () => discard(id), { label: `Discard job ${id}` }),
    ),
  ];

  async function load() {
    const link = (text, id) => h("a", { href: href("jobs", { queue, state, after: id }) }, text);
    try {
      const { jobs, prefix } = await call("jobs", { queue, state, after }, signal);
      methodPrefix = prefix;
      fill(
        content,
        jobs.length
          ? table(["ID", "Item", "Deliveries", detail, "Actions"], jobs.map(row))
          : empty(`There are no ${after ? "further " : ""}${state} jobs.`),
        actions(
          after > 0 && link("First page", 0),
          jobs.length === PAGE_JOBS && link("Next page", jobs.at(-1).id),
        ),
      );
    } catch (error) {
      fill(content, errorBox(error));
    }
  }

  load();
  const title = h("h2", `${STATES.get(state)} jobs in ${queue}`);
  return h("section.card.jobs", heading(title, button("Refresh", load)), content);
}

function itemView(text) {
  if (text.length <= SUMMARY_CHARACTERS) return h("span.mono", text);
  const summary = h("summary.mono", `${text.slice(0, SUMMARY_CHARACTERS)}…`);
  return h("details", summary, h("pre", { tabIndex: 0 }, text));
}
