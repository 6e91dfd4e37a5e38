// The page "State": one page of a value in a machine's state. Its address holds the path and the page.

import { call } from "./api.js";
import {
  actions,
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

const COLUMNS_MAX = 12;

function addressOf(path, options = {}) {
  const given = Object.entries(options).filter(([, value]) => value);
  return href("state", [...path.map((step) => ["path", step]), ...given]);
}

export function statePage(parameters, signal) {
  const card = h("section.card.state", { tabIndex: -1 }, empty("Loading…"));
  let wanted = null;

  async function load(current) {
    wanted = current;
    const place = {
      path: current.getAll("path"),
      start: current.get("start"),
      reverse: current.get("reverse"),
    };
    let content;
    try {
      const page = await call("browse", place, signal);
      if (wanted !== current) return;
      if (!place.path.length && page.rows.length === 1)
        return location.replace(addressOf([page.rows[0].step]));
      content = [
        toolbar(place, page),
        page.rows ? rowTable(place.path, page.rows) : h("pre", page.text),
        pager(place, page),
      ];
    } catch (error) {
      const back =
        place.path.length > 0 && h("a", { href: addressOf(place.path.slice(0, -1)) }, "Back");
      content = [errorBox(error), back];
    }
    if (wanted !== current) return;
    const focused = card.contains(document.activeElement) && document.activeElement;
    fill(card, content);
    if (focused)
      (document.getElementById(focused.id) ?? card).focus({ preventScroll: Boolean(focused.id) });
  }

  load(parameters);
  const refresh = button("Refresh", () => load(wanted));
  return { content: [heading(h("h1", "State"), refresh), card], navigate: load };
}

function toolbar({ path, reverse }, { labels, summary, rows, next }) {
  const crumbs = ["Machines", ...labels].map((label, depth) =>
    h(
      "li",
      depth < labels.length
        ? h("a", { href: addressOf(path.slice(0, depth)) }, label)
        : h("strong", label),
    ),
  );
  const open = ({ key }) => (location.hash = addressOf([...path, key]));
  const isLong = rows && (next !== null || reverse);
  const order = h(
    "a.button",
    { id: "order", href: addressOf(path, { reverse: !reverse && "1" }) },
    reverse ? "From the start" : "From the end",
  );
  return [
    heading(h("ol.breadcrumbs.mono", crumbs), path.length > 1 && h("span.note", summary)),
    isLong &&
      form(
        "filter",
        open,
        field("Key or position", { name: "key", required: true }),
        h("button", "Open"),
        order,
      ),
  ];
}

/** Rows that all have fields, such as records, get a column for each field. */
function rowTable(path, rows) {
  if (!rows.length) return empty("It is empty.");
  const names = [...new Set(rows.flatMap(({ fields }) => Object.keys(fields ?? {})))];
  const hasColumns =
    path.length > 1 && rows.every(({ fields }) => fields) && names.length <= COLUMNS_MAX;
  const row = ({ key, step, value, fields }) => [
    step === null ? key : h("a", { href: addressOf([...path, step]) }, key),
    ...(hasColumns
      ? names.map((name) => (Object.hasOwn(fields, name) ? fields[name] : ""))
      : [value]),
  ];
  return h("div.scrolled", table(["Key", ...(hasColumns ? names : ["Value"])], rows.map(row)));
}

function pager({ path, start, reverse }, { next = null }) {
  const link = (id, text, from) =>
    h("a.button", { id, href: addressOf(path, { start: from, reverse }) }, text);
  return h(
    "div.pager",
    actions(
      start && link("first", "First page", null),
      next !== null && link("next", "Next page", next),
    ),
  );
}
