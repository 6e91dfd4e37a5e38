// Buttons that copy text.

import { button, toast } from "./dom.js";

/** `what` names the text in the confirmation. `text` may be a function that returns it. */
export function copyButton(caption, what, text, label = null) {
  const action = async () => {
    await copy(typeof text === "function" ? text() : text);
    toast(`Copied the ${what}.`);
  };
  return button(caption, action, { label });
}

async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Browsers offer that API only on localhost and with HTTPS.
  const onCopy = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", onCopy);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", onCopy);
  if (!copied) throw new Error("The browser does not allow this page to copy.");
}
