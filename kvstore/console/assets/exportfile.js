// The file format of exports: { prefix, revision, keys: [{ key, value }] }. Bytes that are not text
// are in prefix_base64, key_base64 and value_base64.

import { escapeBytes, fromText, toText } from "./bytes.js";

function encode(name, bytes) {
  const text = toText(bytes);
  return text === null
    ? `"${name}_base64": "${btoa(bytes)}"`
    : `"${name}": ${JSON.stringify(text)}`;
}

export const fileStart = (prefix, revision) =>
  `{${encode("prefix", prefix)}, "revision": ${revision}, "keys": [`;
export const fileEntry = (key, value) => `\n  {${encode("key", key)}, ${encode("value", value)}}`;
export const FILE_END = "\n]}\n";

function decode(object, name, where) {
  const [text, base64] = [object?.[name], object?.[`${name}_base64`]];
  if (typeof (base64 ?? text) !== "string")
    throw new Error(`${where}: "${name}" must be a string.`);
  try {
    return typeof base64 === "string" ? atob(base64) : fromText(text);
  } catch {
    throw new Error(`${where}: the ${name} is not base64.`);
  }
}

function parseJson(buffer) {
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(buffer));
  } catch (error) {
    if (error instanceof SyntaxError)
      throw new Error(`The file is not JSON: ${error.message}`, { cause: error });
    throw new Error("The file is not UTF-8. Save it as UTF-8.", { cause: error });
  }
}

/** Returns { prefix, pairs } of an export, or of the output of `kvctl get -w json`. */
export function parseFile(buffer) {
  const file = parseJson(buffer);
  const entries = Array.isArray(file?.kvs)
    ? file.kvs.map((pair) => ({ key_base64: pair?.key, value_base64: pair?.value ?? "" }))
    : file?.keys;
  if (!Array.isArray(entries)) {
    throw new Error(
      'The file has no list "keys". Use an export, or the output of kvctl get -w json.',
    );
  }
  const prefix = decode({ prefix: "", ...file }, "prefix", "The file");
  const pairs = new Map();
  entries.forEach((entry, index) => {
    const where = `Entry ${index + 1}`;
    const key = decode(entry, "key", where);
    if (!key) throw new Error(`${where}: the key is empty.`);
    if (pairs.has(key)) throw new Error(`${where}: ${escapeBytes(key)} appears twice.`);
    if (!key.startsWith(prefix))
      throw new Error(`${where}: ${escapeBytes(key)} lacks the file's prefix.`);
    pairs.set(key, decode(entry, "value", where));
  });
  return { prefix, pairs: [...pairs] };
}
