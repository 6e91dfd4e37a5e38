// Key ranges: pairs of the first key and the key after the last one.

/** Greater than every byte string. */
export const END = "\u0100";
export const ALL_KEYS = ["\0", END];

const max = (a, b) => (a > b ? a : b);
const min = (a, b) => (a < b ? a : b);

export const keyRange = (key) => [key, `${key}\0`];

export function prefixRange(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  const last = String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1);
  return [prefix || "\0", stem ? stem.slice(0, -1) + last : END];
}

/** Returns the parts of `ranges` within one range. */
export function intersect(ranges, [from, to]) {
  return ranges
    .map(([start, end]) => [max(start, from), min(end, to)])
    .filter(([start, end]) => start < end);
}

/** Returns the same keys as sorted, disjoint ranges. */
export function merge(ranges) {
  const merged = [];
  for (const [start, end] of ranges.toSorted(([a], [b]) => (a > b) - (a < b))) {
    const last = merged.at(-1);
    if (last && start <= last[1]) last[1] = max(last[1], end);
    else merged.push([start, end]);
  }
  return merged;
}

/** Returns the fields of a range in etcd's API. */
export function toFields([start, end]) {
  if (end === `${start}\0`) return { key: btoa(start), range_end: "" };
  return { key: btoa(start), range_end: btoa(end === END ? "\0" : end) };
}

export function fromFields({ key = "", range_end = "" }) {
  const [start, end] = [atob(key), atob(range_end)];
  return end ? [start || "\0", end === "\0" ? END : end] : keyRange(start);
}

/** Returns the argument "ranges" of the console's operations. */
export const toArgument = (ranges) =>
  ranges.map(toFields).map((each) => [each.key, each.range_end]);
