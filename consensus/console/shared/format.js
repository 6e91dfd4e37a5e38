// Numbers, sizes, durations and JSON as text.

const INDENT_LEVELS_MAX = 40;

export const number = (value = 0) => Number(value).toLocaleString("en");
export const plural = (count, noun) => `${number(count)} ${noun}${Number(count) === 1 ? "" : "s"}`;

export function size(bytes = 0) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(1, bytes)) / 10), units.length - 1);
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${units[power]}`;
}

export function duration(seconds) {
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  const both = (first, rest, unit) => (rest ? `${first} ${rest} ${unit}` : first);
  if (days > 0) return both(`${number(days)} d`, hours % 24, "h");
  if (hours > 0) return both(`${hours} h`, minutes % 60, "min");
  return minutes > 0 ? both(`${minutes} min`, seconds % 60, "s") : `${seconds} s`;
}

/**
 * Returns indented JSON, or null for other text. Only white space changes: JSON.stringify() would
 * round large numbers and reorder fields.
 */
export function indentJson(text) {
  try {
    JSON.parse(text ?? "");
  } catch {
    return null;
  }
  let depth = 0;
  const newline = (change) => `\n${"  ".repeat(Math.min((depth += change), INDENT_LEVELS_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    if (token === ",") return token + newline(0);
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s/g, "");
  });
}
