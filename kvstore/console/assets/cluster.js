// The page "Cluster": members, their status, and alarms.

import { ApiError, call, renewToken } from "./api.js";
import { actions, badge, button, facts, h, heading, table } from "./dom.js";
import { number, plural, size } from "./format.js";
import { liveView } from "./live.js";
import * as maintenance from "./maintenance.js";
import { hexId } from "./names.js";
import { rateMeter } from "./rates.js";
import { canAdminister, session, signInDialog } from "./session.js";

const RENEWAL_INTERVAL_MS = 10000;
const QUOTA_WARNING = 0.8;
const ALARM_ADVICE = {
  NOSPACE:
    "The database has reached its quota. Compact the history, defragment each member, then disarm the alarm.",
  CORRUPT:
    "The member's data differs from that of the others. Replace the member, then disarm the alarm.",
};

const { nameOf } = maintenance;
const needsToken = ({ error }) => error && new ApiError(error).needsToken;

export function clusterPage(_, signal) {
  let renewedAt = -Infinity;
  let revision = 1;
  const ratesOf = rateMeter();

  async function loadMembers() {
    const { members } = await call("members", {}, signal);
    // A restarted member does not know earlier tokens.
    if (members.some(needsToken) && performance.now() > renewedAt + RENEWAL_INTERVAL_MS) {
      renewedAt = performance.now();
      if (await renewToken().catch(() => false)) return loadMembers();
    }
    return members.sort((a, b) => !a.name - !b.name || nameOf(a).localeCompare(nameOf(b)));
  }

  const command = (text, run, options) => button(text, () => run().then(view.refresh), options);
  const view = liveView(signal, async () => {
    const members = await loadMembers();
    const { status, error } = members.find((member) => member.local);
    if (error) throw new ApiError(error);
    revision = status.header.revision;
    for (const member of members) member.rates = ratesOf(member);
    const alarms = alarmsOf(status);
    return [
      alarms.map((alarm) => alarmNotice(alarm, members, command)),
      summary(members, status, alarms),
      h("section.card", h("h2", "Members"), memberTable(members, status.leader, command)),
      h(
        "p.note",
        `Cluster ${hexId(status.header.cluster_id)} · Raft term ${number(status.raftTerm)} · etcd API ${status.version}`,
      ),
    ];
  });
  const title = heading(
    h("h1", "Cluster"),
    session.root && button("Download snapshot", maintenance.downloadSnapshot),
    canAdminister() && [
      command("Compact history", () => maintenance.compact(revision)),
      command("Add member", maintenance.addMember, { tone: "primary" }),
    ],
  );
  return { content: [title, view.element] };
}

/** Unlike the Alarm method, the status lists alarms also without a quorum. */
function alarmsOf({ errors = [] }) {
  return errors
    .map((text) => text.match(/(?:memberID:(\d+)\s+)?alarm:(\w+)/))
    .filter(Boolean)
    .map(([, memberID = "0", alarm]) => ({ memberID, alarm }));
}

function alarmNotice(alarm, members, command) {
  const member = members.find(({ ID }) => ID === alarm.memberID) ?? { ID: alarm.memberID };
  const title = `${alarm.alarm} on ${nameOf(member)}`;
  return h(
    "div.notice.bad.heading",
    h("span", h("strong", `${title}. `), ALARM_ADVICE[alarm.alarm]),
    canAdminister() &&
      command("Disarm", () => maintenance.disarm(alarm), { label: `Disarm ${title}` }),
  );
}

function summary(members, status, alarms) {
  const leader = members.find(({ ID }) => ID === status.leader);
  const reachable = members.filter((member) => member.status || needsToken(member));
  const connected = reachable.filter((member) => member.status?.leader || needsToken(member));
  let health = h("span.good", "Healthy");
  if (connected.length < members.length) health = h("span.warn", "Degraded");
  if (alarms.length) health = h("span.bad", "Alarm");
  if (!leader) health = h("span.bad", "No leader");
  return facts("tiles", {
    Status: [
      health,
      h("small", `${reachable.length} of ${plural(members.length, "member")} reachable`),
    ],
    Leader: leader ? [nameOf(leader), h("small.mono", hexId(leader.ID))] : "None",
    Revision: [
      number(status.header.revision),
      h("small", `Raft index ${number(status.raftIndex)}`),
    ],
    "Key requests": requestRates(members),
    "Quota use": quotaUse(members),
  });
}

function requestRates(members) {
  const known = members.filter(({ rates }) => rates);
  if (!known.length) return "–";
  const sum = (kind) => known.reduce((total, { rates }) => total + rates[kind], 0);
  const rounded = (rate) => number(rate.toFixed(rate < 10 ? 1 : 0));
  return [
    `${rounded(sum("reads") + sum("writes"))}/s`,
    h("small", `${rounded(sum("reads"))} reads, ${rounded(sum("writes"))} writes`),
  ];
}

/** Shows the member that is closest to its quota: its alarm stops the writes of all members. */
function quotaUse(members) {
  const share = ({ dbSizeInUse = 0, dbSizeQuota }) => dbSizeInUse / dbSizeQuota;
  const [fullest] = members
    .map(({ status }) => status)
    .filter((status) => status?.dbSizeQuota > 0)
    .sort((a, b) => share(b) - share(a));
  if (!fullest) return "No quota";
  const value = share(fullest);
  return [
    h(value < QUOTA_WARNING ? "span" : "span.warn", `${number((100 * value).toFixed(1))}%`),
    h("small", `${size(fullest.dbSizeInUse)} of ${size(fullest.dbSizeQuota)}`),
    h("progress", { value, ariaLabel: "Quota use" }),
  ];
}

function memberTable(members, leaderId, command) {
  const leader = members.find(({ ID }) => ID === leaderId);
  const committed =
    leader?.status?.raftIndex ?? Math.max(...members.map(({ status }) => status?.raftIndex ?? 0));
  const row = (member) => {
    const { status, clientURLs = [], peerURLs = [] } = member;
    return [
      [
        h("strong", member.name ?? "New member"),
        member.local && h("span.note", " (this one)"),
        h("small.mono", hexId(member.ID)),
      ],
      role(member, leaderId, command),
      member.release ?? "–",
      [clientURLs.map(consoleLink), peerURLs.map((url) => h("small", `Peer ${url}`))],
      requestRates([member]),
      status ? number(Math.max(0, committed - (status.raftAppliedIndex ?? 0))) : "–",
      status ? [size(status.dbSize), h("small", `${size(status.dbSizeInUse)} in use`)] : "–",
      memberActions(member, leaderId, command),
    ];
  };
  const last = canAdminister() && "Actions";
  return table(
    ["Member", "Role", "Release", "URLs", "Requests", "Lag", "Database", last],
    members.map(row),
  );
}

function consoleLink(url) {
  return h("div", /^https?:\/\//.test(url) ? h("a", { href: `${url}/ui/` }, url) : url);
}

function role(member, leaderId, command) {
  const learner = member.isLearner && badge("Learner");
  if (!member.name) return [learner, " ", badge("Not started", "warn")];
  if (needsToken(member)) {
    const signIn = () => signInDialog({ cancelable: true });
    return [command("Sign in again", signIn), h("small", "This member does not know your token.")];
  }
  if (member.error) return [badge("Unreachable", "bad"), h("small.reason", member.error.message)];
  if (!member.status.leader) return badge("No leader", "warn");
  return learner || (member.ID === leaderId ? badge("Leader", "accent") : badge("Follower"));
}

function memberActions(member, leaderId, command) {
  const action = (text, run, tone) =>
    command(text, () => run(member), { tone, label: `${text}: ${nameOf(member)}` });
  return actions(
    member.isLearner && member.name && action("Promote", maintenance.promote),
    !member.isLearner &&
      member.status && [
        member.ID !== leaderId && action("Make leader", maintenance.moveLeader),
        action("Defragment", maintenance.defragment),
      ],
    action("Remove", maintenance.removeMember, "danger"),
  );
}
