// The entries of the selected folder, and links to the folders above a key.

import { escapeBytes } from "./bytes.js";
import { copyButton } from "./clipboard.js";
import { actions, button, empty, h, href } from "./dom.js";
import { plural } from "./format.js";
import { liveView } from "./live.js";
import { readPage } from "./store.js";

const NAME_BYTES_MAX = 300;
const LEVELS_MAX = 20;

const shortName = (name) => escapeBytes(name.slice(0, NAME_BYTES_MAX));
const link = (kind, key, name) =>
  h("a.mono", { href: href("keys", { [kind]: escapeBytes(key) }) }, shortName(name));

export function breadcrumbs(key) {
  // As in the tree, a leading slash is part of the first folder's name.
  const ends = [...key.matchAll(/(?<=.)\/(?=.)/gs)].map(({ index }) => index + 1);
  const folders = ends
    .slice(0, LEVELS_MAX)
    .map((end, level) => link("prefix", key.slice(0, end), key.slice(ends[level - 1], end)));
  const rest = shortName(key.slice(ends[folders.length - 1]));
  const parts = [
    h("a", { href: href("keys", {}) }, "All keys"),
    ...folders,
    h("span.mono", { ariaCurrent: "location" }, rest),
  ];
  return h(
    "ol.breadcrumbs",
    { ariaLabel: "Breadcrumbs" },
    parts.map((part) => h("li", part)),
  );
}

/** Lists the keys and folders directly below a prefix, one page at a time. */
export function folderListing(prefix, signal, intervalMs) {
  let starts = [""];

  function entry({ key, count }) {
    const kind = count ? "prefix" : "key";
    return h(
      "li",
      link(kind, key, key.slice(prefix.length) || key),
      h("small", count && plural(count, "key")),
      copyButton("Copy", kind, escapeBytes(key), `Copy ${shortName(key)}`),
    );
  }

  const pageButton = (text, to) =>
    button(text, () => {
      starts = to;
      return view.refresh();
    });

  async function render() {
    const shown = starts;
    const { entries, next } = await readPage("children", prefix, shown.at(-1), {}, signal);
    const pages = actions(
      shown.length > 1 && pageButton("Previous page", shown.slice(0, -1)),
      next && pageButton("Next page", [...shown, next]),
    );
    const list = entries.length ? h("ul.entries", entries.map(entry)) : empty("No keys here.");
    // With another ID, patch() replaces the page: its list starts at the top.
    return h("div", { id: `entries-${shown.length}` }, list, pages);
  }

  const view = liveView(signal, render, intervalMs);
  return view.element;
}
