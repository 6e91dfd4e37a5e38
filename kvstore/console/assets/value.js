// Shows and edits a value as text, JSON or hex.

import { escapeBytes, fromHex, fromText, hexDump, toHex, toText } from "./bytes.js";
import { button, empty, errorBox, fill, h, switcher } from "./dom.js";
import { indentJson, size } from "./format.js";

const FORMATS = ["Text", "JSON", "Hex"];
const SHOWN_CHARACTERS = 100000;
const JSON_TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*":?|[-\w.+]+)/;

function detectFormat(text) {
  if (text === null) return "Hex";
  return /^\s*[[{]/.test(text) && indentJson(text) ? "JSON" : "Text";
}

function highlight(json) {
  return json.split(JSON_TOKEN).map((token, index) => {
    if (index % 2 === 0) return token;
    if (token.endsWith(":")) return h("span.accent", token);
    return h(token.startsWith('"') ? "span.good" : "span.warn", token);
  });
}

/** `preference.format` keeps the user's choice for further values. */
export function valueViewer(bytes, preference) {
  const text = toText(bytes);
  const output = h("div.stack");

  function show(format, whole = false) {
    if (!bytes) return fill(output, empty("The value is empty."));
    const render = {
      Text: () => text ?? escapeBytes(bytes),
      JSON: () => indentJson(text),
      Hex: () => hexDump(bytes),
    };
    const all = render[format]();
    if (all === null) return fill(output, empty("The value is not JSON."));
    const part = whole ? all : all.slice(0, SHOWN_CHARACTERS);
    const colored = format === "JSON" && all.length <= SHOWN_CHARACTERS;
    fill(
      output,
      h(
        format === "Hex" ? "pre.value.hex" : "pre.value",
        { tabIndex: 0 },
        colored ? highlight(part) : part,
      ),
      part !== all && button(`Show all ${size(bytes.length)}`, () => show(format, true)),
    );
  }

  const format = preference.format ?? detectFormat(text);
  show(format);
  return h(
    "div.stack",
    switcher("Format", FORMATS, format, (chosen) => show((preference.format = chosen))),
    output,
  );
}

/** A text area has only one kind of line end, so text with mixed ones is edited as hex. */
function editableText(bytes) {
  return bytes.includes("\r") && /\r(?!\n)|(?<!\r)\n/.test(bytes) ? null : toText(bytes);
}

/** Returns { element, focus, read }; read() returns the bytes, or throws if the input is invalid. */
export function valueEditor(bytes) {
  const area = h("textarea", {
    ariaLabel: "Value",
    rows: 12,
    spellcheck: false,
    autocapitalize: "off",
  });
  const problem = h("div");
  let format;
  let lineEnd;

  function load(value, wanted) {
    const text = wanted === "Hex" ? toHex(value) : editableText(value);
    if (text === null)
      throw new Error("The value is binary or has mixed line ends. Edit it as hex.");
    area.value = text;
    format = wanted;
    lineEnd = value.includes("\r\n") ? "\r\n" : "\n";
    indent.hidden = format !== "JSON";
  }

  const parse = () =>
    format === "Hex" ? fromHex(area.value) : fromText(area.value.replaceAll("\n", lineEnd));

  function read() {
    try {
      if (format === "JSON") JSON.parse(area.value);
    } catch (error) {
      throw new Error(`The value is not JSON: ${error.message}. Select Text to save it as it is.`, {
        cause: error,
      });
    }
    return parse();
  }

  function attempt(action) {
    fill(problem);
    try {
      action();
    } catch (error) {
      fill(problem, errorBox(error));
    }
    return !problem.hasChildNodes();
  }

  const indent = button("Indent", () =>
    attempt(() => read() && (area.value = indentJson(area.value))),
  );
  area.onkeydown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) area.form.requestSubmit();
  };
  load(bytes, detectFormat(editableText(bytes)));
  const formats = switcher("Format", FORMATS, format, (wanted) =>
    attempt(() => load(parse(), wanted)),
  );
  return {
    element: h("div.stack", h("div.actions", formats, indent), area, problem),
    focus: () => area.focus(),
    read,
  };
}
