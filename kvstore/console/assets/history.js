// The earlier values of a key, newest first, each with its difference from the one before.

import { call } from "./api.js";
import { formDialog } from "./dialogs.js";
import { diffView } from "./diff.js";
import { badge, button, errorBox, fill, h, heading, toast } from "./dom.js";
import { number, size } from "./format.js";
import { keyRange } from "./ranges.js";
import { canWrite } from "./session.js";
import * as store from "./store.js";
import { valueViewer } from "./value.js";

const PAGE_VERSIONS = 10;

export function historyView(current, signal, onRestore) {
  const { key } = current;
  const list = h("ol.history");
  const footer = h("div");

  /** Returns the pair before a revision; null if it was compacted. */
  function before(revision) {
    return store
      .get(key, { revision: revision - 1 }, signal)
      .catch((error) => (error.compacted ? null : Promise.reject(error)));
  }

  async function appendVersions(pair) {
    for (let count = 0; pair && count < PAGE_VERSIONS; count++) {
      const previous = pair.version === 1 ? store.toPair(key) : await before(pair.revision);
      list.append(entry(pair, previous));
      if (pair.version === 1)
        return next("Search before its creation", () => appendDeletion(pair.revision));
      pair = previous;
    }
    return pair
      ? next("Load older versions", () => appendVersions(pair))
      : h("p.note", "Older history was compacted.");
  }

  async function appendDeletion(limit) {
    fill(footer, h("p.note", "Searching the history of all keys…"));
    const { revision } = await call("last-deletion", { key: btoa(key), before: limit }, signal);
    if (!revision) return h("p.note", "No older history is stored.");
    list.append(h("li", h("h3", `Revision ${number(revision)} `, badge("Deleted", "bad"))));
    return appendVersions(await before(revision));
  }

  const next = (text, step) => button(text, () => run(step));

  async function run(step) {
    fill(footer, h("p.note", "Loading…"));
    fill(footer, await step().catch(errorBox));
  }

  function entry(pair, previous) {
    const revision = number(pair.revision);
    const latest = pair.revision === current.revision;
    const restore = async () => (await restoreDialog(pair)) && onRestore();
    const title = heading(
      h(
        "h3",
        `Revision ${revision} `,
        h("span.note", `version ${number(pair.version)} · ${size(pair.value.length)} `),
        latest && badge("Latest", "accent"),
      ),
      button("View", () => viewDialog(pair), { label: `View revision ${revision}` }),
      !latest &&
        canWrite(keyRange(key)) &&
        button("Restore", restore, { label: `Restore revision ${revision}` }),
    );
    return h("li", title, previous && diffView(previous.value, pair.value));
  }

  run(() => (current.revision ? appendVersions(current) : appendDeletion(Number.MAX_SAFE_INTEGER)));
  return [list, footer];
}

function viewDialog({ revision, value }) {
  return formDialog({
    title: `Revision ${number(revision)}`,
    content: valueViewer(value, {}),
    action: "Close",
  });
}

async function restoreDialog({ key, revision, value }) {
  const current = await store.get(key);
  return formDialog({
    title: `Restore revision ${number(revision)}?`,
    content: [
      h("p", "This writes a new version with these changes:"),
      diffView(current.value, value),
    ],
    action: "Restore",
    async submit() {
      await store.put(current, value);
      toast(`Restored revision ${number(revision)}.`);
    },
  });
}
