// The page "Log". A member reads its whole log for each search, so the page does not refresh itself.

import { call } from "./api.js";
import { formDialog } from "./dialogs.js";
import {
  actions,
  badge,
  button,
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
import { indentJson, number } from "./format.js";

const PAGE_ENTRIES = 50;
const ARGUMENT_CHARACTERS = 160;
const OUTCOMES = "Only recent refusals and errors are marked. A member forgets them in a restart.";
const WITH_ZONE = { timeZoneName: "shortOffset" };
const KINDS = {
  call: "Calls",
  timer: "Timers",
  version: "Versions",
  vote: "Votes",
  data: "Data",
  "": "All entries",
};

export function logPage(parameters, signal) {
  const where = {
    command: "",
    contains: "",
    kind: "call",
    end: "",
    ...Object.fromEntries(parameters),
  };
  const results = h("section.card", empty("Loading…"));
  let searches = 0;

  async function search(changes) {
    Object.assign(where, changes);
    history.replaceState(null, "", href("log", where));
    const started = ++searches;
    const { command, contains, kind, end } = where;
    const fields = { command, contains, kind, end_index: end && Number(end), last: PAGE_ENTRIES };
    let content;
    try {
      content = entryTable((await call("log", fields, signal)).entries.reverse());
    } catch (error) {
      content = errorBox(error);
    }
    if (started !== searches) return;
    const hadFocus = results.contains(document.activeElement);
    fill(results, content);
    if (hadFocus)
      [...results.querySelectorAll(".pager button")].at(-1)?.focus({ preventScroll: true });
  }

  function entryTable(entries) {
    const older = () => search({ end: String(entries.at(-1).index - 1) });
    return [
      entries.length
        ? table(["Index", "Time", "Command", "Arguments", "Actions"], entries.map(entryRow))
        : empty("No entry matches. A member keeps its log only since a recent snapshot."),
      h(
        "div.pager",
        actions(
          where.end && button("Newest", () => search({ end: "" })),
          entries.length === PAGE_ENTRIES && button("Older", older),
        ),
      ),
    ];
  }

  /** Until the user chooses a kind, a search also finds the entries of timers. */
  function submit(values) {
    if (!isKindChosen && (values.contains || values.command)) kind.control.value = "";
    search({ ...values, kind: kind.control.value, end: "" });
  }

  let isKindChosen = where.kind !== "call";
  const onchange = () => (isKindChosen = true);
  const kind = field("Kind", { name: "kind", options: KINDS, onchange });
  kind.control.value = where.kind;
  const filter = form(
    "filter",
    submit,
    field("Text in the arguments", { name: "contains", type: "search", value: where.contains }),
    field("Command", { name: "command", value: where.command }),
    kind,
    h("button.primary", "Search"),
  );
  search({});
  return { content: [heading(h("h1", "Log"), h("span.note", OUTCOMES)), filter, results] };
}

function entryRow({
  index,
  term,
  time,
  kind,
  machine,
  command,
  verdict,
  error,
  refused,
  ran,
  committed,
  arguments: text,
}) {
  const show = () => {
    const content = [
      h("p.note", `Term ${term}, ${time}`),
      h("pre", { tabIndex: 0 }, indentJson(text) ?? text),
    ];
    formDialog({ title: `Entry ${number(index)}`, content, action: "Close" });
  };
  const marks = [
    kind !== "call" && badge(kind),
    error && badge(`raised ${error}`, "bad"),
    refused && badge("refused", "warn"),
    verdict && badge(verdict, "warn"),
    !committed && badge("uncommitted", "warn"),
  ];
  const isLong = text.length > ARGUMENT_CHARACTERS;
  return [
    number(index),
    h("time", { dateTime: time }, new Date(time).toLocaleString("sv", WITH_ZONE)),
    [h("strong.mono.name", ran || [machine, command].filter(Boolean).join(".")), " ", marks],
    h("span.mono", isLong ? `${text.slice(0, ARGUMENT_CHARACTERS)}…` : text),
    actions(button("Show", show, { label: `Show entry ${index}` })),
  ];
}
