// What needs attention: the report's problems, and what the console derives from its counts.

import { badge, h, sentence } from "./dom.js";
import { plural } from "./format.js";
import { group } from "./group.js";
import { elapsed } from "./units.js";

const NO_BACKUPS = {
  code: "no-backups",
  severity: "note",
  text: "no member saves backups",
  remedy: "Start a member with `--backup-dir`, unless another program runs `raftyard backup save`.",
  members: [],
};

/** Returns the calls that were slow, the members that ran them, and how often. */
function slowCalls({ members }) {
  const found = new Map();
  for (const { name, details } of members)
    for (const { machine, kind, method, count } of details?.slow_calls ?? []) {
      const call = `${machine}.${method}`;
      const entry = found.get(call) ?? { call, kind, count: 0, members: [] };
      // Every member runs a command, and only one member runs a query.
      entry.count = kind === "query" ? entry.count + count : Math.max(entry.count, count);
      entry.members.push(name);
      found.set(call, entry);
    }
  return [...found.values()];
}

function failedJobs({ jobs }) {
  return Object.entries(jobs)
    .filter(([, { failed }]) => failed > 0)
    .map(([queue, { failed }]) => ({
      code: "failed-jobs",
      severity: "note",
      text: `the queue ${queue} has ${plural(failed, "failed job")}`,
      remedy: "The Jobs page shows why. Fix the cause, and then retry or discard the jobs there.",
      members: [],
    }));
}

export function problemsOf(report) {
  const remedy = "Let it do less work: the other calls of its member wait for it.";
  const note = (code, text, members) => ({ code, severity: "note", text, remedy, members });
  const running = report.members
    .filter(({ reachable, details }) => reachable && details?.running_query)
    .map(({ name, details: { running_query: query, running_query_s: seconds } }) =>
      note("slow-query", `the query ${query} has been running for ${elapsed(seconds)}`, [name]),
    );
  const slow = slowCalls(report).map(({ call, kind, count, members }) =>
    note(`slow-${kind}`, `${plural(count, "call")} of ${call} took more than 0.5 s`, members),
  );
  const lacksBackups =
    !group.development && report.members.every(({ details }) => details && !details.backup);
  const notes = [...failedJobs(report), ...running, ...slow];
  return [...report.problems, ...notes, ...(lacksBackups ? [NO_BACKUPS] : [])];
}

const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

export function problemList(problems) {
  if (!problems.length) return h("p.empty", "Nothing needs attention.");
  const item = ({ code, severity, text, cause = text, remedy, members }) =>
    h(
      "li",
      badge(severity, { error: "bad", warning: "warn" }[severity]),
      h(
        "div",
        h("strong", /^[a-z\d]+ /.test(cause) ? sentence({ message: cause }) : cause),
        h("p.note", withCode(remedy), members.length > 0 && ` Reported by ${members.join(", ")}.`),
      ),
      h("code.note", code),
    );
  return h("ul.problems", problems.map(item));
}
