// The last report of the group, which is loaded for as long as the page is open.

import { call } from "./api.js";
import { h } from "./dom.js";
import { patch, sleep } from "./live.js";
import { History } from "./samples.js";

const INTERVAL_MS = 1000;
const DEVELOPMENT_INTERVAL_MS = 400;

/** `report` stays after an `error`. `development` is null unless `raftyard dev` serves the page. */
export const group = { report: null, error: null, development: null, history: new History() };
const changes = new EventTarget();

export async function followGroup() {
  while (true) {
    const { report, error, development } = await call("report").catch(({ message }) => ({
      error: message,
    }));
    Object.assign(group, {
      report: report ?? group.report,
      error: error && new Error(error),
      development: development ?? group.development,
    });
    group.history.add(Date.now(), report, development?.running);
    changes.dispatchEvent(new Event("change"));
    await sleep(development ? DEVELOPMENT_INTERVAL_MS : INTERVAL_MS);
  }
}

/** Calls `show` now and after each report while the tab is visible, until `signal` is aborted. */
export function onReport(signal, show) {
  changes.addEventListener("change", () => document.hidden || show(), { signal });
  show();
}

/** Returns an element whose children `render` creates for each report. A control keeps the focus. */
export function reportView(signal, selector, render) {
  const element = h(selector);
  onReport(signal, () => {
    const focused = document.activeElement;
    patch(element, h("div", render()));
    if (!focused.isConnected) document.getElementById(focused.id)?.focus({ preventScroll: true });
  });
  return element;
}
