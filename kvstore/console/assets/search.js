// The results of a search, which appear while the server reads the keys.

import { button, errorBox, fill, h } from "./dom.js";
import { number, plural } from "./format.js";
import { keyLink } from "./names.js";
import { readPage } from "./store.js";

const RESULTS_PER_RUN = 200;

/** `mode` is "keys", "values" (keys and values) or "prefix". */
export function searchResults(text, mode, signal) {
  const prefix = mode === "prefix" ? text : "";
  const options = { text: btoa(text), values: mode === "values" };
  const status = h("p.note", { role: "status" }, "Searching…");
  const list = h("ul.results");
  const footer = h("div");
  let next = "";
  let scanned = 0;

  async function run() {
    const wanted = list.children.length + RESULTS_PER_RUN;
    let stopped = false;
    fill(
      footer,
      button("Stop", () => (stopped = true)),
    );
    try {
      while (next !== null && !stopped && list.children.length < wanted) {
        const page = await readPage("search", prefix, next, options, signal);
        next = page.next;
        scanned += page.scanned;
        list.append(...page.entries.map(({ key }) => h("li", keyLink(key))));
        const scope = next ? `the first ${number(scanned)} keys` : plural(scanned, "key");
        fill(status, `${plural(list.children.length, "result")} in ${scope}`);
      }
      fill(footer, next && button("Continue search", run));
    } catch (error) {
      fill(footer, errorBox(error), button("Continue search", run));
    }
  }

  run();
  return h("div.tree", status, list, footer);
}
