// The page "Timers".

import { call } from "./api.js";
import { badge, empty, h, heading, table } from "./dom.js";
import { number, plural } from "./format.js";
import { group, reportView } from "./group.js";
import { liveView } from "./live.js";
import { latency, elapsed, relative } from "./units.js";

const callOf = ({ machine, command }) => h("span.mono", `${machine}.${command}`);
const keyOf = ({ key }) => h("span.mono", key || "–");
const when = (timeMs) => relative(timeMs, group.report?.time_ms || Date.now());

export function pendingTimers(timers) {
  const row = (timer) => [
    callOf(timer),
    keyOf(timer),
    when(timer.due_ms),
    timer.every_s ? `Every ${(timer.every_s < 1 ? latency : elapsed)(timer.every_s)}` : "Once",
  ];
  if (!timers.length) return empty("No timer is pending.");
  return table(["Command", "Key", "Next run", "Repeats"], timers.map(row));
}

function stateOf(timer) {
  if (timer.has_ended) return "Has ended";
  if (timer.every_s) return "Runs again";
  return timer.needs_operator ? "Kept for an operator" : "Kept for a switch or a retry";
}

export function failingTimers(timers) {
  const row = (timer) => [
    [callOf(timer), h("small.mono", timer.arguments)],
    keyOf(timer),
    [
      badge(timer.error, "bad"),
      h("small", `${plural(timer.failures, "time")}, last ${when(timer.failed_ms)}`),
    ],
    stateOf(timer),
  ];
  return table(["Failing command", "Key", "Error", "State"], timers.map(row));
}

export function timersPage(_, signal) {
  const failing = reportView(signal, "div", () => {
    const timers = group.report?.failing_timers ?? [];
    const kept = group.report?.timers_kept;
    const note = kept > 0 && `${number(kept)} kept; see raftyard timers --retry and --discard`;
    const title = heading(h("h2", "Failing"), h("span.note", note));
    return timers.length > 0 && h("section.card", title, failingTimers(timers));
  });
  const pending = liveView(signal, async () => {
    const { timers } = await call("timers", {}, signal);
    const counts = Object.values(group.report?.timers_pending ?? {});
    const total = counts.reduce((sum, each) => sum + each, 0);
    const note = total > timers.length && `The next ${number(timers.length)} of ${number(total)}`;
    return h(
      "section.card",
      heading(h("h2", "Pending"), h("span.note", note)),
      pendingTimers(timers),
    );
  });
  return { content: [heading(h("h1", "Timers")), failing, pending.element] };
}
