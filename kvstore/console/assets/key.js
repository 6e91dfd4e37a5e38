// One key: its current value, the editor, and its history.

import { escapeBytes, toHex, toText } from "./bytes.js";
import { copyButton } from "./clipboard.js";
import { confirmDialog } from "./dialogs.js";
import { diffView } from "./diff.js";
import {
  actions,
  button,
  empty,
  errorBox,
  facts,
  fill,
  form,
  h,
  heading,
  href,
  switcher,
  toast,
} from "./dom.js";
import { number, size } from "./format.js";
import { historyView } from "./history.js";
import { leaseLink } from "./leases.js";
import { patch, repeat } from "./live.js";
import { keyRange } from "./ranges.js";
import { canWrite } from "./session.js";
import * as store from "./store.js";
import { valueEditor, valueViewer } from "./value.js";

/** Open editors by key, with the pair that they started from. They stay while other pages are shown. */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

/** `onChange` is called when the key is created or deleted. */
export function keyPanel(key, signal, onChange) {
  const [summary, problem, body] = [h("div"), h("div"), h("div")];
  const preference = {};
  const tabs = switcher("View", ["Value", "History"], "Value", (chosen) => {
    tab = chosen;
    if (pair) showBody();
  });
  tabs.className = "tabs";
  let tab = "Value";
  let pair = null;

  /** Loads the key; returns whether it has changed. */
  async function load() {
    if (pair && (await store.get(key, { keys_only: true }, signal)).revision === pair.revision)
      return false;
    const current = await store.get(key, {}, signal);
    if (pair && !pair.revision !== !current.revision) onChange();
    pair = current;
    showSummary();
    return true;
  }

  async function poll() {
    try {
      const changed = await load();
      if (!body.hasChildNodes() || (changed && tab === "Value" && !drafts.has(key))) showBody();
      fill(problem);
    } catch (error) {
      patch(problem, h("div", errorBox(error)));
    }
  }

  async function finish() {
    await poll();
    showSummary();
    showBody();
    tabs.querySelector('[aria-pressed="true"]').focus();
  }

  function edit() {
    drafts.set(key, { base: pair, editor: valueEditor(pair.value) });
    showSummary();
    tabs.firstChild.click();
    drafts.get(key).editor.focus();
  }

  async function remove() {
    const seen = pair;
    const text = [h("code", escapeBytes(key)), " can be restored until its history is compacted."];
    if (await confirmDialog("Delete this key?", text, "Delete", () => store.remove(seen)))
      await finish();
  }

  function showSummary() {
    const exists = pair?.revision > 0;
    const editable = exists && canWrite(keyRange(key)) && !drafts.has(key);
    const title = heading(
      h("h2.mono", escapeBytes(key)),
      copyButton("Copy key", "key", escapeBytes(key)),
      exists && copyValueButton(pair.value),
      h("a.button", { href: href("watch", { key: escapeBytes(key) }) }, "Watch"),
      editable && [button("Edit", edit), button("Delete", remove, { tone: "danger" })],
    );
    patch(summary, h("div", title, exists && metadata(pair)));
  }

  function showBody() {
    if (tab === "History") fill(body, historyView(pair, signal, finish));
    else if (drafts.has(key)) fill(body, editForm(drafts.get(key), finish));
    else if (pair.revision) fill(body, valueViewer(pair.value, preference));
    else fill(body, empty("This key does not exist. Its history may have earlier values."));
  }

  showSummary();
  repeat(signal, poll);
  return [summary, problem, tabs, body];
}

function copyValueButton(value) {
  const text = toText(value);
  return text === null
    ? copyButton("Copy value", "value in hexadecimal", () => toHex(value))
    : copyButton("Copy value", "value", text);
}

function metadata(pair) {
  return facts("facts", {
    Size: size(pair.value.length),
    Version: number(pair.version),
    Created: `Revision ${number(pair.created)}`,
    Modified: `Revision ${number(pair.revision)}`,
    Lease: pair.lease ? leaseLink(pair.lease) : "None",
  });
}

function editForm({ base, editor }, onClose) {
  const problem = h("div.stack");

  function close() {
    drafts.delete(base.key);
    return onClose();
  }

  async function save(expected) {
    let value;
    try {
      value = editor.read();
      await store.put(expected, value);
    } catch (error) {
      const resolution = error instanceof store.Conflict && [
        h("h3", "Your value compared with the stored one"),
        diffView(error.current.value, value),
        actions(button("Overwrite", () => save(error.current), { tone: "danger" })),
      ];
      fill(problem, errorBox(error), resolution);
      return problem.scrollIntoView({ block: "nearest" });
    }
    await close();
    toast("Saved.");
  }

  const saveButton = button("Save", () => save(base), { tone: "primary" });
  return form(
    "stack",
    () => saveButton.click(),
    editor.element,
    actions(saveButton, button("Cancel", close)),
    problem,
  );
}
