// Export and import of the keys with a prefix.

import { change } from "./api.js";
import { escapeBytes, unescapeBytes } from "./bytes.js";
import { formDialog } from "./dialogs.js";
import { checkbox, download, errorBox, field, fill, h, sentence, toast } from "./dom.js";
import { FILE_END, fileEntry, fileStart, parseFile } from "./exportfile.js";
import { number, plural, size } from "./format.js";
import * as store from "./store.js";

const FILE_BYTES_MAX = 256 * 1024 * 1024;
const PREVIEW_KEYS = 5;
const BATCH_KEYS = 100;
const BATCH_BYTES = 512 * 1024;

export function exportDialog(prefix) {
  return formDialog({
    title: "Export keys",
    content: [
      h("p", "The file contains the keys and values of one revision as JSON, without leases."),
      field("Prefix", { name: "name", value: escapeBytes(prefix), placeholder: "All keys" }),
    ],
    action: "Export",
    submit: ({ name }, task) => exportKeys(unescapeBytes(name), task),
  });
}

async function exportKeys(prefix, { signal, progress }) {
  const { count, revision } = await store.count(prefix, { serializable: false, signal });
  if (!count) throw new Error("There are no keys with this prefix.");
  const parts = [fileStart(prefix, revision)];
  let done = 0;
  for (let from = ""; from !== null;) {
    const { entries, next } = await store.readPage("export", prefix, from, { revision }, signal);
    const lines = entries.map(
      ({ key, value }) => (done++ ? "," : "") + fileEntry(key, atob(value)),
    );
    parts.push(new Blob([lines.join("")]));
    progress(`${number(done)} of ${plural(count, "key")}`);
    from = next;
  }
  const name = prefix.slice(0, 100).match(/\w+/g)?.join("-") ?? "keys";
  download(
    `${name}-${revision}.json`,
    new Blob([...parts, FILE_END], { type: "application/json" }),
  );
  toast(`Exported ${plural(done, "key")}.`);
}

export function importDialog() {
  const preview = h("div", { role: "status" });
  let parsed = null;

  function showPreview({ target }) {
    if (!parsed) return;
    const prefix = unescapeBytes(target.form.elements.destination.value);
    const count = parsed.pairs.length;
    try {
      const first = withPrefix(parsed, prefix).slice(0, PREVIEW_KEYS);
      const lines = first.map(([key]) => escapeBytes(key));
      if (count > first.length) lines.push(`… and ${number(count - first.length)} more`);
      fill(
        preview,
        h("p.note", `The file has ${plural(count, "key")}.`, count > 0 && " Resulting names:"),
        count > 0 && h("pre", lines.join("\n")),
      );
    } catch (error) {
      fill(preview, errorBox(error));
    }
  }

  async function readFile({ target }) {
    const [file] = target.files;
    parsed = null;
    fill(preview);
    if (!file) return;
    try {
      if (file.size > FILE_BYTES_MAX)
        throw new Error(`The file is larger than ${size(FILE_BYTES_MAX)}.`);
      parsed = parseFile(await file.arrayBuffer());
      target.form.elements.destination.value = escapeBytes(parsed.prefix);
      showPreview({ target });
    } catch (error) {
      fill(preview, errorBox(error));
    }
  }

  return formDialog({
    title: "Import keys",
    content: [
      field("File", {
        type: "file",
        required: true,
        onchange: readFile,
        hint: "An export, or the output of kvctl get -w json.",
      }),
      field("Prefix", {
        name: "destination",
        oninput: showPreview,
        hint: "Replaces the prefix that was exported.",
      }),
      preview,
      checkbox("Overwrite existing keys", { name: "overwrite" }),
    ],
    action: "Import",
    submit({ destination, overwrite }, task) {
      if (!parsed) throw new Error("Choose a valid file.");
      return importKeys(withPrefix(parsed, unescapeBytes(destination)), overwrite, task);
    },
  });
}

/** Returns the pairs of a file under another prefix, without doubling the slash between both. */
function withPrefix({ prefix: exported, pairs }, prefix) {
  const joins = prefix.endsWith("/") && !exported.endsWith("/");
  const renamed = new Map();
  for (const [key, value] of pairs) {
    const rest = key.slice(exported.length);
    const name = prefix + (joins ? rest.replace(/^\//, "") : rest);
    if (!name) throw new Error(`Without a prefix, ${escapeBytes(key)} would have an empty name.`);
    if (renamed.has(name)) throw new Error(`Two keys would have the name ${escapeBytes(name)}.`);
    renamed.set(name, value);
  }
  return [...renamed];
}

async function importKeys(pairs, overwrite, { signal, progress }) {
  let [done, skipped, limit] = [0, 0, BATCH_KEYS];
  const outcome = () =>
    `Imported ${plural(done - skipped, "key")}${skipped ? `, skipped ${number(skipped)} existing` : ""}.`;
  while (done < pairs.length && !signal.aborted) {
    const batch = fitting(pairs.slice(done, done + limit));
    try {
      const { responses } = await change("kv/txn", {
        success: batch.map((pair) => putOperation(pair, overwrite)),
      });
      skipped += responses.filter(
        ({ response_txn }) => response_txn && !response_txn.succeeded,
      ).length;
      done += batch.length;
      progress(`${number(done)} of ${plural(pairs.length, "key")}`);
    } catch (error) {
      // The member may have lower limits than the default ones.
      if (batch.length > 1 && /too many operations|large/.test(error.message))
        limit = batch.length >> 1;
      else
        throw new Error(`${sentence(error)} Stopped at ${escapeBytes(batch[0][0])}. ${outcome()}`, {
          cause: error,
        });
    }
  }
  toast(done < pairs.length ? `Canceled. ${outcome()}` : outcome());
}

/** Returns the first pairs that fit into one request, and at least one. */
function fitting(pairs) {
  let bytes = 0;
  return pairs.filter(
    ([key, value], index) => (bytes += key.length + value.length) <= BATCH_BYTES || !index,
  );
}

function putOperation([key, value], overwrite) {
  const put = { request_put: { key: btoa(key), value: btoa(value) } };
  const absent = { key: btoa(key), target: "VERSION", result: "EQUAL", version: 0 };
  return overwrite ? put : { request_txn: { compare: [absent], success: [put] } };
}
