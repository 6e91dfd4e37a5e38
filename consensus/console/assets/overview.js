// The page "Overview": the report of the group, and charts of its calls.

import { chart } from "./charts.js";
import { badge, empty, facts, h, heading, table } from "./dom.js";
import { number, plural } from "./format.js";
import { group, onReport, reportView } from "./group.js";
import { queueCounts } from "./jobs.js";
import { memberTable } from "./members.js";
import { problemList, problemsOf } from "./problems.js";
import { failingTimers, pendingTimers } from "./timers.js";
import { clock, elapsed, latency, perSecond } from "./units.js";

const CHANGES_SHOWN = 4;
const TIMERS_SHOWN = 3;
const STALLED_S = 5;

export function overviewPage(_, signal) {
  const view = (selector, render) =>
    reportView(signal, selector, () => group.report && render(group.report));
  const percentiles = (name) => [
    { name: "Median", tone: "first", valueOf: (sample) => sample[name].median },
    { name: "99th percentile", tone: "second", valueOf: (sample) => sample[name].slowest },
  ];
  const rates = [
    { name: "Commands", tone: "first", valueOf: ({ commands }) => commands },
    { name: "Queries", tone: "second", valueOf: ({ queries }) => queries.rate },
  ];
  const waiting = reportView(signal, "div", () => group.report === null && withoutReport());
  const content = h(
    "div.overview",
    view("div", summary),
    view("section.card.members", memberTable),
    h("div.columns.wide-first", view("section.card", problems), view("section.card", changes)),
    h(
      "div.columns.charts",
      chart(signal, "Throughput", rates, perSecond, 2),
      chart(signal, "Command latency", percentiles("calls"), latency, 0.002),
      chart(signal, "Query latency", percentiles("queries"), latency, 0.002),
    ),
    view("div", queueCounts),
    h("div.columns", view("section.card", consumers), view("section.card", timers)),
  );
  onReport(signal, () => (content.hidden = !group.report));
  return { content: [h("h1.hidden-label", "Overview"), waiting, content] };
}

function withoutReport() {
  if (!group.error) return empty("Loading…");
  return h("p.empty", "There is no report to show. ", h("a", { href: "#calls" }, "Try a call."));
}

function summary(report) {
  const { leader, term, members, tolerated_failures: tolerated } = report;
  const running = group.development?.running ?? {};
  const available = members.filter((each) => each.available && running[each.name] !== false).length;
  const tile = (text, tone, detail) => [
    h(tone ? `span.${tone}` : "span", text),
    h("small", detail),
  ];
  const voters = members.filter(({ role }) => role !== "learner").length;
  const versions = Object.entries(members.find(({ details }) => details)?.details.versions ?? {});
  const active = versions.map(([machine, { active }]) => `${machine}: ${active}`).join(", ");
  const [health, tone] = healthOf(report);
  const tiles = facts("tiles", {
    Status: tile(
      [h("i"), health],
      tone,
      group.error
        ? "No current report"
        : `${available} of ${plural(members.length, "member")} available`,
    ),
    Leader: tile(leader ?? "None", !leader && "bad", `Term ${number(term)}`),
    "Tolerates failures": tile(
      tolerated === null ? "Unknown" : number(tolerated),
      tolerated === 0 && "warn",
      `Majority: ${Math.floor(voters / 2) + 1} of ${plural(voters, "voter")}`,
    ),
    "Active version": tile(
      versions.length > 1 ? plural(versions.length, "machine") : active || "–",
      null,
      [
        versions.length > 1 && `${active}; `,
        report.active_release && `Raftyard ${report.active_release}`,
      ],
    ),
    "Last backup": tile(...backupOf(report)),
  });
  tiles.classList.toggle("outdated", Boolean(group.error));
  return tiles;
}

function healthOf({ leader, members, problems }) {
  if (group.error) return ["Unknown", "neutral"];
  if (!leader) return ["No leader", "bad"];
  if (problems.some(({ severity }) => severity === "error")) return ["Unhealthy", "bad"];
  if (members.some(({ reachable, details }) => reachable && details?.preparation))
    return ["Rollout", "warn"];
  return problems.length ? ["Degraded", "warn"] : ["Healthy", "good"];
}

function backupOf({ last_backup: last, members, problems }) {
  const tone = problems.some(({ code }) => code.startsWith("backup-")) && "warn";
  if (last) return [`${elapsed(last.age_s)} ago`, tone, `Saved by ${last.member}`];
  if (members.some(({ details }) => details?.backup)) return ["None yet", "warn", "Scheduled"];
  if (group.development) return ["None", null, "The data are temporary"];
  return ["None", "warn", "No schedule is known"];
}

function problems(report) {
  return [h("h2", "Needs attention"), problemList(problemsOf(report))];
}

function changes() {
  const item = ({ time, tone, text }) => h("li", h(`i.${tone}`), text, h("time.note", clock(time)));
  const shown = group.history.changes.slice(0, CHANGES_SHOWN);
  return [h("h2", "Recent changes"), h("ol.changes", shown.map(item))];
}

function consumers({ consumers }) {
  const row = ({ name, machine, lag, missed, owner, stalled_s: stalled }) => {
    let state = owner ? badge("Running", "good") : badge("Not running", lag ? "warn" : "neutral");
    if (owner && stalled >= STALLED_S) state = badge("Stuck", "warn");
    return [
      [h("strong", name), h("small", machine)],
      [state, stalled >= STALLED_S && h("small", `No progress for ${elapsed(stalled)}`)],
      [plural(lag, "event"), missed > 0 && h("small.bad", `${number(missed)} missed`)],
      h("span.mono.note", owner ?? "–"),
    ];
  };
  return [
    h("h2", "Consumers"),
    consumers.length
      ? table(["Name", "State", "Lag", "Process"], consumers.map(row))
      : empty("No named consumer reads events."),
  ];
}

function timers(report) {
  const count = Object.values(report.timers_pending).reduce((total, each) => total + each, 0);
  return [
    heading(h("h2", "Timers"), h("a", { href: "#timers" }, `${number(count)} pending`)),
    report.failing_timers.length > 0 && failingTimers(report.failing_timers.slice(-TIMERS_SHOWN)),
    pendingTimers(report.next_timers.slice(0, TIMERS_SHOWN)),
  ];
}
