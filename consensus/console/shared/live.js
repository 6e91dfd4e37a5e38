// Parts of a page that are loaded repeatedly.

import { empty, errorBox, fill, h } from "./dom.js";

export const INTERVAL_MS = 2000;
const PAUSE_MAX_MS = 10000;

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Calls `work` while the tab is visible, until `signal` is aborted; slow work runs less often. */
export async function repeat(signal, work, intervalMs = INTERVAL_MS) {
  for (let first = true; !signal.aborted; first = false) {
    const started = performance.now();
    if (first || !document.hidden) await work();
    await sleep(Math.max(intervalMs, Math.min(2 * (performance.now() - started), PAUSE_MAX_MS)));
  }
}

/** Makes the children of `target` equal to those of `source`, and keeps focus and selection. */
export function patch(target, source) {
  const [present, wanted] = [[...target.childNodes], [...source.childNodes]];
  wanted.forEach((node, index) => {
    const old = present[index];
    if (!old) return target.append(node);
    if (old.open) node.open = true;
    if (old.ariaBusy && old.ariaLabel === node.ariaLabel && old.textContent === node.textContent)
      return;
    if (!old.cloneNode().isEqualNode(node.cloneNode())) return old.replaceWith(node);
    if (old.tagName !== "BUTTON") patch(old, node);
    else if (old.isEqualNode(node)) old.action = node.action;
    else old.replaceWith(node);
  });
  present.slice(wanted.length).forEach((node) => node.remove());
}

/** Shows what `render` returns. After an error the last content stays, marked as outdated. */
export function liveView(signal, render, intervalMs) {
  const problem = h("div");
  const content = h("div", empty("Loading…"));
  let started = 0;
  let shown = 0;
  async function refresh() {
    const number = ++started;
    try {
      const children = await render();
      if (number < shown) return;
      shown = number;
      patch(content, h("div", children));
      fill(problem);
    } catch (error) {
      if (signal.aborted || number < shown) return;
      if (!shown) fill(content);
      patch(problem, h("div", errorBox(error)));
    }
    content.classList.toggle("outdated", problem.hasChildNodes());
  }
  repeat(signal, refresh, intervalMs);
  return { element: h("div", problem, content), refresh };
}
