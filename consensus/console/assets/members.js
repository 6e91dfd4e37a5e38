// The table of members. Under `raftyard dev` it has the buttons that kill and start them.

import { call } from "./api.js";
import { timeline } from "./charts.js";
import { formDialog } from "./dialogs.js";
import { actions, badge, button, h, heading, table } from "./dom.js";
import { number } from "./format.js";
import { group } from "./group.js";
import { stateOf } from "./samples.js";
import { elapsed, latency } from "./units.js";

const TONES = {
  leader: "accent",
  follower: "good",
  learner: "good",
  stopped: "bad",
  unreachable: "bad",
  halted: "bad",
  failed: "bad",
  aborted: "bad",
  unknown: "neutral",
};
const LEGEND = { leader: "Leader", follower: "Follower", candidate: "Waiting", stopped: "Down" };

export function memberTable() {
  const { report, development } = group;
  const columns = ["Member", "State", "History", "Lag", "Last contact", "Release"];
  const legend = Object.entries(LEGEND).map(([state, text]) => h("span", h(`i.${state}`), text));
  return [
    heading(h("h2", "Members"), h("div.note.key", legend)),
    table([...columns, development && "Actions"], report.members.map(memberRow)),
  ];
}

function memberRow(member) {
  const { name, address, lag, release, last_contact_s: contact, details } = member;
  const running = group.development?.running[name];
  const state = stateOf(group.error ? {} : member, running);
  const versions = Object.entries(details?.versions ?? {}).filter(([, it]) => it.declared > 1);
  return [
    [h("strong", name), h("small.mono", address)],
    badge(
      state.replace(/^./, (first) => first.toUpperCase()),
      TONES[state] ?? "warn",
    ),
    timeline(name),
    lag === null ? "–" : number(lag),
    state === "leader" || contact === null
      ? "–"
      : `${contact < 1 ? latency(contact) : elapsed(contact)} ago`,
    [
      release || "–",
      Boolean(details?.label) && h("small", `label ${details.label}`),
      versions.map(([machine, it]) => h("small", `${machine} version ${it.declared}`)),
    ],
    group.development && processButtons(name, running),
  ];
}

function processButtons(name, running) {
  const [text, operation, tone] = running
    ? ["Kill", "kill", "danger"]
    : ["Start", "start_member", "primary"];
  const toggle = button(text, () => call(operation, { name }), { tone, label: `${text} ${name}` });
  const output = button("Output", () => showOutput(name), { label: `Output of ${name}` });
  toggle.id = `process-${name}`;
  return actions(output, toggle);
}

async function showOutput(name) {
  const text = h("pre", { tabIndex: 0 }, (await call("output", { name })).text);
  formDialog({ title: `Output of ${name}`, content: text, action: "Close" });
  text.scrollTop = text.scrollHeight;
}
