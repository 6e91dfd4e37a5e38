// How the pages show keys and IDs.

import { escapeBytes } from "./bytes.js";
import { h, href } from "./dom.js";

export function keyLink(key) {
  return h("a.mono", { href: href("keys", { key: escapeBytes(key) }) }, escapeBytes(key));
}

export const hexId = (id) => BigInt(id).toString(16);

/** Returns a hexadecimal lease ID in the decimal form of the API. */
export function parseLeaseId(text) {
  const [, sign, digits] = text.trim().match(/^(-?)(?:0x)?([0-9a-f]{1,16})$/i) ?? [];
  if (!digits) throw new Error("A lease ID has up to 16 hexadecimal digits.");
  return sign + BigInt(`0x${digits}`);
}
