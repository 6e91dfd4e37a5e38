// The page "Keys": the tree or search results, next to the selected key or prefix.

import { escapeBytes, unescapeBytes } from "./bytes.js";
import { copyButton } from "./clipboard.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { button, facts, field, fill, form, h, heading, href, toast } from "./dom.js";
import { breadcrumbs, folderListing } from "./folder.js";
import { number, plural } from "./format.js";
import { keyPanel } from "./key.js";
import { liveView } from "./live.js";
import { parseLeaseId } from "./names.js";
import { prefixRange } from "./ranges.js";
import { searchResults } from "./search.js";
import { canWrite, session } from "./session.js";
import * as store from "./store.js";
import { exportDialog, importDialog } from "./transfer.js";
import { Tree } from "./tree.js";
import { valueEditor } from "./value.js";

const COUNT_INTERVAL_MS = 10000;
const SEARCH_MODES = {
  keys: "Key contains",
  prefix: "Key starts with",
  values: "Key or value contains",
};

function open({ key, folder }) {
  location.hash = href("keys", { [folder ? "prefix" : "key"]: escapeBytes(key) });
}

export function keysPage(parameters, signal) {
  const tree = new Tree(open, signal);
  const detail = h("section.card.detail", { ariaLabel: "Selection" });
  let selection;
  let shown;

  function showDetail() {
    shown?.abort();
    shown = new AbortController();
    const { key, folder } = selection;
    const closed = AbortSignal.any([signal, shown.signal]);
    fill(
      detail,
      key && breadcrumbs(key),
      folder ? prefixPanel(key, closed, reload) : keyPanel(key, closed, () => tree.reload()),
    );
  }

  function navigate(parameters) {
    const first = !selection;
    const key = parameters.get("key");
    selection = { key: unescapeBytes(key || (parameters.get("prefix") ?? "")), folder: !key };
    if (tree.select(selection) || first) tree.reload();
    showDetail();
    if (key) detail.scrollIntoView({ block: "nearest" });
  }

  function reload() {
    showDetail();
    return tree.reload();
  }

  const prefix = () =>
    selection.key.slice(0, selection.folder ? undefined : selection.key.lastIndexOf("/") + 1);
  const title = heading(
    h("h1", "Keys"),
    button("Refresh", reload),
    button("Export", () => exportDialog(prefix())),
    canWrite() && [
      button("Import", () => importDialog().then(reload)),
      button("New key", () => newKeyDialog(prefix()).then(() => tree.reload()), {
        tone: "primary",
      }),
    ],
  );
  navigate(parameters);
  return { content: [title, h("div.split", browser(tree, signal), detail)], navigate };
}

/** The search form, above the tree or the results. */
function browser(tree, signal) {
  const listing = h("div", tree.element);
  let running;

  function search({ text, mode }) {
    running?.abort();
    running = new AbortController();
    const stopped = AbortSignal.any([signal, running.signal]);
    fill(listing, text ? searchResults(unescapeBytes(text), mode, stopped) : tree.element);
  }

  const input = h("input", {
    type: "search",
    name: "text",
    ariaLabel: "Search text",
    placeholder: "Search (press /)",
    autocomplete: "off",
    autocapitalize: "off",
    oninput: () => input.value || search({}),
  });
  const focusInput = (event) => {
    if (event.key !== "/" || event.target.closest("input, textarea, select, dialog")) return;
    event.preventDefault();
    input.focus();
  };
  document.addEventListener("keydown", focusInput, { signal });
  const modes = Object.entries(SEARCH_MODES).map(([value, text]) => h("option", { value }, text));
  const mode = h("select", { name: "mode", ariaLabel: "Search mode" }, modes);
  return h(
    "section.card",
    { ariaLabel: "Browse" },
    form("search", search, input, mode, h("button", "Search")),
    listing,
  );
}

function prefixPanel(prefix, signal, onChange) {
  const name = escapeBytes(prefix);
  const render = async () => {
    const { count, revision } = await store.count(prefix, { signal });
    return facts("facts", {
      [session.root ? "Keys" : "Keys you may read"]: number(count),
      Revision: number(revision),
    });
  };
  const remove = async () => (await deletePrefixDialog(prefix)) && onChange();
  return [
    heading(
      prefix ? h("h2.mono", name) : h("h2", "All keys"),
      prefix && copyButton("Copy prefix", "prefix", name),
      h("a.button", { href: href("watch", { prefix: name }) }, "Watch"),
      prefix && canWrite(prefixRange(prefix)) && button("Delete all", remove, { tone: "danger" }),
    ),
    liveView(signal, render, COUNT_INTERVAL_MS).element,
    folderListing(prefix, signal, COUNT_INTERVAL_MS),
  ];
}

async function deletePrefixDialog(prefix) {
  const { count, revision } = await store.count(prefix, { serializable: false });
  const text = ["This deletes the keys that start with ", h("code", escapeBytes(prefix)), "."];
  return confirmDialog(`Delete ${plural(count, "key")}?`, text, "Delete", async () => {
    toast(`Deleted ${plural(await store.removePrefix(prefix, revision), "key")}.`);
  });
}

function newKeyDialog(prefix) {
  const editor = valueEditor("");
  return formDialog({
    title: "New key",
    content: [
      field("Key", {
        name: "name",
        value: escapeBytes(prefix),
        required: true,
        hint: "Write \\xNN for any byte, and \\\\ for a backslash.",
      }),
      editor.element,
      field("Lease ID", { name: "lease", placeholder: "None" }),
    ],
    action: "Create",
    async submit({ name, lease }) {
      const key = unescapeBytes(name);
      try {
        await store.put(
          { key, revision: 0, lease: lease.trim() ? parseLeaseId(lease) : 0 },
          editor.read(),
        );
      } catch (error) {
        throw error instanceof store.Conflict ? new Error("This key exists already.") : error;
      }
      toast("Created the key.");
      open({ key });
    },
  });
}
