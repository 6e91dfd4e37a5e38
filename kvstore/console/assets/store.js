// Reads and writes keys. A pair with the revision 0 stands for a key that does not exist.

import { call, change } from "./api.js";
import { END, intersect, prefixRange, toArgument, toFields } from "./ranges.js";
import { readableParts } from "./session.js";

/** The key is no longer the one that the user has seen. */
export class Conflict extends Error {
  constructor(current) {
    super(
      `The key was ${current.revision ? "changed" : "deleted"} in the meantime. Your change was not applied.`,
    );
    this.current = current;
  }
}

export function toPair(
  key,
  { value = "", mod_revision = 0, create_revision = 0, version = 0, lease } = {},
) {
  return {
    key,
    value: atob(value),
    revision: Number(mod_revision),
    created: Number(create_revision),
    version: Number(version),
    lease,
  };
}

/** `options` are further fields of the Range request. */
export async function get(key, options, signal) {
  const { kvs } = await call(
    "kv/range",
    { key: btoa(key), serializable: true, ...options },
    signal,
  );
  return toPair(key, kvs?.[0]);
}

async function ifUnchanged({ key, revision }, operation) {
  const { succeeded, responses } = await change("kv/txn", {
    compare: [{ key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: revision }],
    success: [operation],
    failure: [{ request_range: { key: btoa(key) } }],
  });
  if (!succeeded) throw new Conflict(toPair(key, responses[0].response_range.kvs?.[0]));
}

/** Replaces the value of a pair and keeps its lease, or throws a Conflict. */
export function put(pair, value) {
  return ifUnchanged(pair, {
    request_put: { key: btoa(pair.key), value: btoa(value), lease: pair.lease },
  });
}

export const remove = (pair) =>
  ifUnchanged(pair, { request_delete_range: { key: btoa(pair.key) } });

/** Counts the readable keys with a prefix; returns { count, revision }. */
export async function count(prefix, { serializable = true, signal } = {}) {
  const result = { count: 0, revision: 0 };
  for (const range of readableParts(prefixRange(prefix))) {
    const fields = {
      ...toFields(range),
      count_only: true,
      serializable,
      revision: result.revision,
    };
    const response = await call("kv/range", fields, signal);
    result.count += Number(response.count ?? 0);
    result.revision ||= Number(response.header.revision);
  }
  return result;
}

/** Deletes the readable keys with a prefix, unless one was written after `revision`. */
export async function removePrefix(prefix, revision) {
  const ranges = readableParts(prefixRange(prefix)).map(toFields);
  const { succeeded, responses = [] } = await change("kv/txn", {
    compare: ranges.map((range) => ({
      ...range,
      target: "MOD",
      result: "LESS",
      mod_revision: revision + 1,
    })),
    success: ranges.map((range) => ({ request_delete_range: range })),
  });
  if (!succeeded)
    throw new Error("Keys with this prefix were written in the meantime. Nothing was deleted.");
  return responses.reduce((sum, each) => sum + Number(each.response_delete_range.deleted ?? 0), 0);
}

/** Returns a page of "children", "search" or "export" from the key `from`; `next` is null at the end. */
export async function readPage(operation, prefix, from, options, signal) {
  const ranges = toArgument(intersect(readableParts(prefixRange(prefix)), [from, END]));
  const page = await call(operation, { prefix: btoa(prefix), ranges, ...options }, signal);
  for (const entry of page.entries) entry.key = atob(entry.key);
  return { ...page, next: page.next && atob(page.next) };
}
