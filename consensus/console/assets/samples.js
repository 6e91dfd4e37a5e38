// Turns the counters of successive reports into rates, percentiles and a list of changes.

export const HISTORY_MS = 300000;
const CHANGES_MAX = 50;
// Members report about once a second, so rates are taken over a few reports.
const RATE_S = 2;
const STALE_S = 4;

const sum = (values) => values.reduce((total, value) => total + value, 0);
const commandsOf = ({ commands }) => sum(commands.map(({ calls }) => calls));

/** The state of a member in a word; `running` is what `raftyard dev` knows about its process. */
export function stateOf(member, running) {
  if (running === false) return "stopped";
  if (member.details?.halted) return "halted";
  if (member.reachable === false) return "unreachable";
  if (!member.reachable) return "unknown";
  const preparation = member.details?.preparation;
  if (preparation) return preparation === "running" ? "preparing" : preparation;
  if (member.details?.paused_index) return "paused";
  if (member.details?.has_state === false) return "joining";
  return member.role.replace("pre_", "");
}

/** Returns a percentile in seconds, as Prometheus estimates it; null without events. */
export function percentile(bounds, counts, share) {
  let rank = share * sum(counts);
  for (const [at, count] of counts.entries()) {
    if (count && rank <= count) {
      const lower = bounds[at - 1] ?? 0;
      return lower + (((bounds[at] ?? lower) - lower) * rank) / count;
    }
    rank -= count;
  }
  return null;
}

/** Merges what the members' histograms of one name have counted in their `intervals`. */
function callsIn(intervals, name) {
  const counted = ({ first, last }) => last[name].counts.map((n, at) => n - first[name].counts[at]);
  const bounds = intervals[0]?.last[name].bounds_s ?? [];
  const all = intervals.map(counted);
  const counts = all[0]?.map((_, at) => sum(all.map((each) => each[at]))) ?? [];
  return {
    rate: all.length ? sum(all.map((each, at) => sum(each) / intervals[at].seconds)) : null,
    median: percentile(bounds, counts, 0.5),
    slowest: percentile(bounds, counts, 0.99),
  };
}

export class History {
  /** The oldest first: { time, leader, states, commands, calls, queries }. */
  samples = [];
  /** The newest first: { time, tone, text }. */
  changes = [];
  #details = new Map();
  #elected = null;

  add(time, report, running = {}) {
    const members = report?.members ?? [];
    const states = new Map(members.map((each) => [each.name, stateOf(each, running[each.name])]));
    for (const name in running) if (!running[name]) states.set(name, "stopped");
    const intervals = members.map((each) => this.#interval(each)).filter(Boolean);
    // All members apply the same commands. One that catches up applies them faster.
    const applied = intervals.map(
      ({ first, last, seconds }) => (commandsOf(last) - commandsOf(first)) / seconds,
    );
    const sample = {
      time,
      states,
      leader: report?.leader ?? null,
      isElection: Boolean(report?.leader && this.#elected && report.term > this.#elected),
      commands: applied[intervals.findIndex(({ last }) => last.role === "leader")] ?? applied[0],
      calls: callsIn(intervals, "call_seconds"),
      queries: callsIn(intervals, "query_seconds"),
    };
    if (report?.leader) this.#elected = Math.max(this.#elected, report.term);
    this.#noteChanges(this.samples.at(-1), sample, report);
    this.samples = [...this.samples.filter((each) => each.time > time - HISTORY_MS), sample];
  }

  /** Returns two recent reports of a member from one run, and the seconds between them. */
  #interval({ name, reachable, details: last }) {
    // Details without an uptime are from `GET /status`, which has no counters.
    if (!reachable || !last?.uptime_s || last.age_s > STALE_S) return null;
    const earlier = (this.#details.get(name) ?? []).filter((it) => it.uptime_s < last.uptime_s);
    const from = earlier.findLastIndex((each) => each.uptime_s <= last.uptime_s - RATE_S);
    const kept = earlier.slice(Math.max(0, from));
    this.#details.set(name, [...kept, last]);
    const [first] = kept;
    // A restart and a rebuild reset the counters.
    const isContinued =
      first &&
      commandsOf(first) <= commandsOf(last) &&
      sum(first.query_seconds.counts) <= sum(last.query_seconds.counts) &&
      sum(first.call_seconds.counts) <= sum(last.call_seconds.counts);
    return isContinued ? { first, last, seconds: last.uptime_s - first.uptime_s } : null;
  }

  #noteChanges(before, { time, states, leader, isElection }, report) {
    const note = (tone, text) => this.changes.unshift({ time, tone, text });
    const isDown = (state) => ["stopped", "unreachable", "halted"].includes(state);
    for (const [name, state] of states) {
      const former = before?.states.get(name);
      if (!former || state === "unknown") continue;
      if (isDown(state) && !isDown(former))
        note("bad", state === "unreachable" ? `${name} is unreachable` : `${name} has ${state}`);
      if (isDown(former) && !isDown(state)) note("good", `${name} is back`);
    }
    if (before?.leader && !leader && report) note("warn", "The group has no leader");
    if (isElection) note("accent", `${leader} was elected for term ${report.term}`);
    else if (leader && !before?.leader) note("accent", `${leader} leads term ${report.term}`);
    this.changes.splice(CHANGES_MAX);
  }
}
