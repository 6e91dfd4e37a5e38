// Modal dialogs. The browser keeps the focus inside them, and restores it afterwards.

import { actions, button, errorBox, fill, form, h, showError } from "./dom.js";

/**
 * Shows a form until `submit` succeeds or the user cancels; resolves to whether it succeeded.
 * `submit` gets the fields by name, and { signal, progress } for long work.
 */
export function formDialog({ title, content, action, submit, danger = false, cancelable = true }) {
  const closed = new AbortController();
  const status = h("div", { role: "status" });
  const confirm = h(`button.${danger ? "destructive" : "primary"}`, action);
  const cancel = cancelable && submit && button("Cancel", () => dialog.close());
  let succeeded = false;
  let running = null;

  async function run(values) {
    confirm.ariaBusy = "true";
    fill(status);
    try {
      const progress = (text) => fill(status, h("p.note", text));
      await submit?.(values, { signal: closed.signal, progress });
      succeeded = true;
      dialog.close();
    } catch (error) {
      if (dialog.open) fill(status, errorBox(error));
      else showError(error);
    }
    confirm.ariaBusy = null;
  }

  const start = (values) => confirm.ariaBusy || (running = run(values));
  const body = form("stack", start, h("h2", title), content, status, actions(cancel, confirm));
  const dialog = h("dialog", { ariaLabel: title }, body);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = async () => {
      if (!succeeded && !cancelable) return dialog.showModal();
      closed.abort();
      dialog.remove();
      await running;
      resolve(succeeded);
    };
  });
}

/** Asks before an action that cannot be undone. */
export function confirmDialog(title, text, action, submit) {
  return formDialog({ title, content: h("p", text), action, submit, danger: true });
}
