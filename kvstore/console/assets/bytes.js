// Keys and values are byte strings: one character from 0 to 255 for each byte, as atob() returns
// them. JavaScript compares them in the order of the store.

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();
const ASCII = /^[\0-\x7f]*$/;
const CHARACTER =
  /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\/g;

const hexByte = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");
const byteOf = (digits) => String.fromCharCode(parseInt(digits, 16));

export function fromText(text) {
  if (ASCII.test(text)) return text;
  return Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join("");
}

/** Returns null for bytes that are not UTF-8, or contain control characters besides white space. */
export function toText(bytes) {
  // eslint-disable-next-line no-control-regex
  if (/[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(bytes)) return null;
  if (ASCII.test(bytes)) return bytes;
  try {
    return decoder.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/** Returns one line of text, with \xNN for invalid and invisible characters. */
export function escapeBytes(bytes) {
  return bytes.replace(CHARACTER, (sequence) => {
    if (sequence === "\\") return "\\\\";
    const text = toText(sequence);
    if (text !== null && !/[\p{C}\p{Z}]/u.test(text)) return text;
    return Array.from(sequence, (byte) => `\\x${hexByte(byte)}`).join("");
  });
}

/** The inverse of escapeBytes(). */
export function unescapeBytes(text) {
  return fromText(text).replace(/\\\\|\\x([0-9a-fA-F]{2})/g, (_, hex) =>
    hex ? byteOf(hex) : "\\",
  );
}

const hexLine = (bytes) => Array.from(bytes, hexByte).join(" ");
const rows = (bytes) => bytes.match(/.{1,16}/gs) ?? [];

export const toHex = (bytes) => rows(bytes).map(hexLine).join("\n");

export function fromHex(text) {
  const digits = text.replace(/\b0x|[\s,:]/gi, "");
  const wrong = digits.match(/[^0-9a-f]/iu);
  if (wrong) throw new Error(`"${wrong[0]}" is not a hexadecimal digit.`);
  if (digits.length % 2) throw new Error("Each byte needs two hexadecimal digits.");
  return digits.replace(/../g, byteOf);
}

export function hexDump(bytes) {
  const line = (row, index) => {
    const offset = (16 * index).toString(16).padStart(6, "0");
    return `${offset}  ${hexLine(row).padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`;
  };
  return rows(bytes).map(line).join("\n");
}
