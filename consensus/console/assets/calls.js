// The page "Calls": a form for each query and command, and the counts of the commands.

import { call } from "./api.js";
import { confirmDialog } from "./dialogs.js";
import {
  actions,
  badge,
  empty,
  errorBox,
  field,
  fill,
  form,
  h,
  heading,
  href,
  table,
} from "./dom.js";
import { number } from "./format.js";
import { group, reportView } from "./group.js";
import { repeat } from "./live.js";
import { latency } from "./units.js";

const ROWS_MAX = 12;
const UNKNOWN =
  "The command may have been applied. Look at the log or the state before you repeat it.";

export function callsPage(parameters, signal) {
  const list = h("section.card.methods", empty("Loading…"));
  const detail = h("section.card.stack");
  let methods = [];
  let mayCommand = false;
  let loaded = null;
  let chosen = parameters.get("method");

  const chosenMethod = () => methods.find((each) => each.method === chosen) ?? methods[0];

  function show(keepsForm = false) {
    const method = chosenMethod();
    for (const link of list.querySelectorAll("a"))
      link.ariaCurrent = link.textContent === method.method ? "true" : null;
    if (!method) fill(detail, empty("The machine has no methods with @query or @command."));
    else if (!keepsForm) fill(detail, callForm(method, mayCommand));
  }

  /** Follows edits and deployments. What the user has typed stays unless its method changes. */
  async function load() {
    let answer;
    try {
      answer = await call("methods", {}, signal);
    } catch (error) {
      return loaded ?? fill(split, errorBox(error));
    }
    if (loaded === JSON.stringify(answer.methods)) return;
    if (loaded === null) fill(split, list, detail);
    loaded = JSON.stringify(answer.methods);
    const shown = JSON.stringify(chosenMethod());
    ({ methods, may_command: mayCommand } = answer);
    methods.sort((a, b) => b.kind.localeCompare(a.kind));
    const links = (title, kind) => {
      const found = methods.filter((each) => each.kind === kind);
      return (
        found.length > 0 && [
          h("h2.note", title),
          found.map(({ method }) => h("a.mono", { href: href("calls", { method }) }, method)),
        ]
      );
    };
    fill(list, links("Queries", "query"), links("Commands", "command"));
    show(shown === JSON.stringify(chosenMethod()));
  }

  function navigate(current) {
    chosen = current.get("method");
    show();
    detail.querySelector("input, select, button")?.focus();
  }

  const split = h("div.split", list, detail);
  repeat(signal, load);
  return {
    content: [heading(h("h1", "Calls")), split, reportView(signal, "div", counts)],
    navigate,
  };
}

function recordText([name, fields]) {
  const texts = Object.entries(fields).map(([key, type]) => `"${key}": ${type}`);
  return `${name} is {${texts.join(", ")}}`;
}

/** The JSON of a record gets a line for each field and each brace. */
function rowsFor(records) {
  return Math.min(ROWS_MAX, 2 + Object.values(records).flatMap(Object.keys).length);
}

function argumentField({ name, type, required, default: fallback, choices, records = {} }) {
  const optional = !required && `optional, ${fallback} by default`;
  const shapes = Object.entries(records).map(recordText);
  const hint = [type, optional, ...shapes].filter(Boolean).join(" · ");
  const texts = choices?.map((each) => (typeof each === "string" ? each : JSON.stringify(each)));
  const options =
    texts && Object.fromEntries([...(required ? [] : [""]), ...texts].map((each) => [each, each]));
  const size = !options && shapes.length > 0 && { rows: rowsFor(records) };
  return field(name, { name, hint, options, required, className: "mono", ...size });
}

function callForm({ method, kind, doc, parameters }, mayCommand) {
  const result = h("div.stack", { role: "status" });
  const submit = h("button.primary", kind === "query" ? "Run query" : "Run command");
  const description = [
    heading(h("h2.mono", method), badge(kind, kind === "query" ? "accent" : "warn")),
    doc && h("p.doc", doc),
  ];
  if (kind === "command" && !mayCommand)
    return [description, h("p.note", "This console's credential cannot run commands.")];

  async function send(values) {
    const typed = Object.fromEntries(Object.entries(values).filter(([, text]) => text !== ""));
    const started = performance.now();
    submit.ariaBusy = "true";
    fill(result);
    try {
      const answer = await call(kind, { method, arguments: typed });
      fill(result, resultOf(answer, (performance.now() - started) / 1000));
    } catch (error) {
      fill(result, errorBox(error), error.outcome === "unknown" && h("p.notice.warn", UNKNOWN));
    }
    submit.ariaBusy = null;
  }

  function run(values) {
    if (submit.ariaBusy) return;
    if (kind === "query" || group.development) return send(values);
    confirmDialog(`Run ${method}?`, "It changes the state of the group.", "Run", () =>
      send(values),
    );
  }

  return [
    description,
    form(
      "stack",
      run,
      parameters.map(argumentField),
      actions(
        submit,
        parameters.length > 0 &&
          h("span.note", 'Type text as it is, and lists and records as JSON. "" is empty text.'),
      ),
    ),
    result,
  ];
}

function resultOf({ index, text, status }, seconds) {
  const tone = { refused: "warn", failed: "bad" }[status] ?? "good";
  const note = [index && `Index ${number(index)}`, latency(seconds)].filter(Boolean).join(" · ");
  return [actions(badge(status, tone), h("span.note", note)), h("pre", { tabIndex: 0 }, text)];
}

function counts() {
  const { report } = group;
  const [member] = (report?.members ?? [])
    .filter(({ reachable, details }) => reachable && details?.commands.length)
    .sort((a, b) => b.details.uptime_s - a.details.uptime_s);
  if (!member) return null;
  const slow = new Map(
    member.details.slow_calls.map(({ machine, method, count }) => [`${machine}.${method}`, count]),
  );
  const marked = (count) => h(count ? "strong.bad" : "span", number(count));
  const row = ({ machine, command, calls, failures, errors, seconds }) => [
    h("span.mono", `${machine}.${command}`),
    number(calls),
    number(failures - errors),
    marked(errors),
    latency(seconds / Math.max(1, calls)),
    marked(slow.get(`${machine}.${command}`) ?? 0),
  ];
  return h(
    "section.card",
    heading(h("h2", "Applied commands"), h("span.note", `Since the start of ${member.name}`)),
    table(
      ["Command", "Calls", "Refused", "Errors", "Mean time", "Slow"],
      member.details.commands.map(row),
    ),
  );
}
