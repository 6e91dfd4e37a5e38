// The page "Jobs": the counts of each queue, and its jobs in one state.

import { call } from "./api.js";
import { formDialog } from "./dialogs.js";
import { actions, button, empty, errorBox, fill, h, heading, href, table } from "./dom.js";
import { number } from "./format.js";
import { group, onReport, reportView } from "./group.js";
import { discardAll, discardJob, retryAll, retryJob } from "./job_actions.js";
import { relative } from "./units.js";

const STATES = new Map([
  ["free", "Free"],
  ["claimed", "Claimed"],
  ["delayed", "Delayed"],
  ["failed", "Failed"],
]);
const SUMMARY_CHARACTERS = 120;

/** Returns null if the group has no queue. */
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

/** The address has an `after` for each page that was turned, so that the user can go back. */
export function jobsPage(parameters, signal) {
  const [queue, state] = [parameters.get("queue"), parameters.get("state")];
  const isChosen = queue !== null && STATES.has(state);
  const counts = reportView(signal, "div", () => {
    if (!group.report) return !group.error && empty("Loading…");
    const queues = queueCounts(group.report);
    if (!queues) return empty(`${group.report.reporter} reports no queues.`);
    return [queues, !isChosen && empty("Select a number to list those jobs.")];
  });
  const turned = parameters.getAll("after").map(Number).filter(Boolean);
  const list = isChosen && jobList(queue, state, turned, signal);
  return { content: [heading(h("h1", "Jobs")), counts, list] };
}

/** The list is loaded on request only: that can scan the queue, and rows should not move. */
function jobList(queue, state, turned, signal) {
  const title = h("h2", { tabIndex: -1 }, `${STATES.get(state)} jobs in ${queue}`);
  const content = h("div", empty("Loading…"));
  // The rows need the group's time, and the counts above them decide where the list begins.
  const reported = new Promise((resolve) => {
    onReport(signal, () => (group.report || group.error) && resolve());
  });

  /** Runs a button's action and reloads. The focus goes to the same place in the new list. */
  function reloading(text, label, action) {
    const sameButtons = () =>
      [...content.querySelectorAll("button")].filter((each) => each.textContent === text);
    async function run() {
      const place = sameButtons().indexOf(element);
      try {
        await action();
      } finally {
        await load();
        const buttons = sameButtons();
        const isLost = document.activeElement === document.body;
        if (isLost) (buttons[place] ?? buttons.at(-1) ?? title).focus();
      }
    }
    const element = button(text, run, { label });
    return element;
  }

  const retryText = state === "delayed" ? "Run now" : "Retry";
  const retryLabel = (id) => (state === "delayed" ? `Run now: job ${id}` : `Retry job ${id}`);
  const canRetry = (job) => state === "failed" || (state === "delayed" && isFailing(job));
  const retryButton = ({ id }) =>
    reloading(retryText, retryLabel(id), () => retryJob(queue, state, id));
  const discardButton = ({ id }) =>
    reloading("Discard", `Discard job ${id}`, () => discardJob(queue, state, id));

  function jobTable(jobs, mayCommand) {
    const detail = { claimed: "Worker", delayed: "Due" }[state];
    const row = (job) => [
      String(job.id),
      itemView(job.item),
      number(job.deliveries),
      failureView(job),
      ...(state === "claimed" ? [h("span.mono", job.worker)] : []),
      ...(state === "delayed" ? [relative(job.visible_ms, nowMs())] : []),
      actions(canRetry(job) && retryButton(job), discardButton(job)),
    ];
    const columns = ["ID", "Item", "Deliveries", "Last failure", detail, mayCommand && "Actions"];
    return table(columns, jobs.map(row));
  }

  function actionsForAll() {
    const retry = (text) => reloading(text, null, () => retryAll(queue, state));
    if (state === "delayed") return actions(retry("Run all retries now"));
    const discard = reloading("Discard all", null, () => discardAll(queue));
    return state === "failed" && actions(retry("Retry all"), discard);
  }

  function pageLink(text, pages) {
    const fields = [["queue", queue], ["state", state], ...pages.map((id) => ["after", id])];
    return h("a", { href: href("jobs", fields) }, text);
  }

  async function load() {
    try {
      const answer = await call("jobs", { queue, state, after: turned.at(-1) }, signal);
      await reported;
      const { jobs, has_more: hasMore, may_command: mayCommand } = answer;
      fill(
        content,
        !mayCommand && h("p.note", "This console's credential cannot retry or discard jobs."),
        mayCommand && jobs.length > 0 && actionsForAll(),
        jobs.length
          ? jobTable(jobs, mayCommand)
          : empty(`There are no ${turned.length ? "further " : ""}${state} jobs.`),
        actions(
          turned.length > 1 && pageLink("First page", []),
          turned.length > 0 && pageLink("Previous page", turned.slice(0, -1)),
          hasMore && pageLink("Next page", [...turned, jobs.at(-1).id]),
        ),
      );
    } catch (error) {
      fill(content, errorBox(error));
    }
  }

  // The list follows the counts of all queues, so on a small screen it begins out of view.
  load().then(() => {
    if (![document.body, title.closest("main")].includes(document.activeElement)) return;
    title.focus({ preventScroll: true });
    const { top } = title.getBoundingClientRect();
    if (top < 0 || top > innerHeight / 2) title.scrollIntoView();
  });
  const causes = button("Count failures", () => showCauses(queue));
  return h("section.card.jobs", heading(title, causes, button("Refresh", load)), content);
}

async function showCauses(queue) {
  const { causes } = await call("job-causes", { queue });
  const row = ([state, cause, jobs, , ids]) => [state, h("span.mono", cause), number(jobs), ids];
  const content = causes.length
    ? h("div.causes", table(["State", "Cause", "Jobs", "IDs"], causes.map(row)))
    : empty("No job has a recorded failure.");
  formDialog({ title: `Failures in ${queue}`, content, action: "Close" });
}

const isFailing = (job) => Boolean(job.last_failure?.is_latest);
const nowMs = () => group.report?.time_ms || Date.now();

function failureView(job) {
  if (!job.last_failure) return h("span.note", job.deliveries ? "None recorded" : "None");
  const { cause, time_ms: timeMs } = job.last_failure;
  const ago = relative(timeMs, Math.max(timeMs, nowMs())); // the report can be a second old
  const when = h("div.note", ago, !isFailing(job) && ", in an earlier delivery");
  return [h("span.mono", cause), when];
}

function itemView(text) {
  if (text.length <= SUMMARY_CHARACTERS) return h("span.mono", text);
  const summary = h("summary.mono", `${text.slice(0, SUMMARY_CHARACTERS)}…`);
  return h("details", summary, h("pre", { tabIndex: 0 }, text));
}
