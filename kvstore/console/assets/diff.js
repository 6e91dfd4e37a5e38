// Compares two values line by line.

import { toHex, toText } from "./bytes.js";
import { h } from "./dom.js";
import { indentJson, plural } from "./format.js";

const CELLS_MAX = 4_000_000;
const CONTEXT_LINES = 3;
const SHOWN_LINES_MAX = 2000;

const marked = (sign, lines) => lines.map((line) => [sign, line]);

/** Returns pairs of "-", "+" or " " and a line. */
export function diffLines(a, b) {
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  let tail = 0;
  while (head < shorter && a[head] === b[head]) head++;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  return [
    ...marked(" ", a.slice(0, head)),
    ...align(a.slice(head, a.length - tail), b.slice(head, b.length - tail)),
    ...marked(" ", a.slice(a.length - tail)),
  ];
}

/** Keeps a longest common subsequence. Inputs that are too large count as replaced. */
function align(a, b) {
  const lines = [];
  let [i, j] = [0, 0];
  if ((a.length + 1) * (b.length + 1) <= CELLS_MAX) {
    const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
    for (let x = a.length - 1; x >= 0; x--) {
      for (let y = b.length - 1; y >= 0; y--) {
        common[x][y] =
          a[x] === b[y] ? common[x + 1][y + 1] + 1 : Math.max(common[x + 1][y], common[x][y + 1]);
      }
    }
    while (i < a.length && j < b.length) {
      if (a[i] === b[j]) {
        lines.push([" ", a[i++]]);
        j++;
      } else if (common[i + 1][j] >= common[i][j + 1]) lines.push(["-", a[i++]]);
      else lines.push(["+", b[j++]]);
    }
  }
  return [...lines, ...marked("-", a.slice(i)), ...marked("+", b.slice(j))];
}

/** Returns both values in the most readable form that shows their difference. */
function comparable(values) {
  const texts = values.map(toText);
  if (texts.includes(null)) return values.map(toHex);
  const json = texts.map((text) => text && indentJson(text));
  return json.includes(null) || json[0] === json[1] ? texts : json;
}

export function diffView(before, after) {
  if (before === after)
    return h("p.note", after ? "The value is the same." : "The value is empty.");
  const lines = diffLines(
    ...comparable([before, after]).map((text) => (text ? text.split("\n") : [])),
  );
  const rows = [];
  let omitted = 0;
  const flush = () => {
    if (omitted) rows.push(h("span.note", `… ${plural(omitted, "line")} not shown`));
    omitted = 0;
  };
  lines.forEach(([sign, line], index) => {
    const near = lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    if (rows.length >= SHOWN_LINES_MAX || near.every(([each]) => each === " ")) {
      omitted++;
      return;
    }
    flush();
    rows.push(h({ "-": "del", "+": "ins", " ": "span" }[sign], `${sign} ${line}`));
  });
  flush();
  return h("pre.diff", { tabIndex: 0 }, rows);
}
