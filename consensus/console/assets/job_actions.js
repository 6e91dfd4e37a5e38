// Retries and discards jobs for the page "Jobs", one at a time or all of one state.

import { call } from "./api.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { checkbox, h, toast } from "./dom.js";
import { number } from "./format.js";

const BATCH_JOBS = 100;
const IRREVERSIBLE = "This cannot be undone.";

const count = (length, kind = "") => `${number(length)} ${kind}job${length === 1 ? "" : "s"}`;

async function change(request, id) {
  const { results, error } = await call("change-jobs", { ...request, ids: [id] });
  if (!(id in results) || results[id]?.refused) throw new Error(error ?? results[id].refused);
  return results[id];
}

export async function retryJob(queue, state, id) {
  await change({ queue, state, command: "retry_failed" }, id);
  toast(`Job ${id} is back in the queue.`);
}

export function discardJob(queue, state, id) {
  const command = state === "failed" ? "discard_failed" : "discard_item";
  const text = `${IRREVERSIBLE} A worker that is running the job is not interrupted.`;
  return confirmDialog(`Discard job ${id}?`, text, "Discard", async () => {
    const last = (await change({ queue, state, command }, id))?.state;
    if (last === null) toast(`Job ${id} had already left the queue.`);
    else if (last === "claimed" && state !== "claimed") {
      toast(`Job ${id} was discarded, but a worker had claimed it and may finish it.`, "warn");
    } else toast(`Job ${id} was discarded.`);
  });
}

/**
 * Returns the `submit` of a dialog. Only the listed jobs get a command, so a job that fails again
 * is not retried twice. After an error, a further attempt sends the jobs that have no result.
 */
function changeAll(request, verb, idsOf) {
  const results = new Map();
  const unknown = new Set();

  function summary(total) {
    const refused = [...results].filter(([, result]) => result?.refused).map(([id]) => id);
    const unsure = [...unknown].filter((id) => !results.has(id) || results.get(id)?.refused);
    const left = refused.filter((id) => !unknown.has(id));
    return [
      `${verb} ${number(results.size - refused.length)} of ${count(total)}.`,
      unsure.length && `${number(unsure.length)} more may have been ${verb.toLowerCase()}.`,
      left.length && `${number(left.length)} had left that state meanwhile.`,
    ].filter(Boolean).join(" ");
  }

  return async (values, { signal, progress }) => {
    const listed = idsOf(values);
    const ids = listed.filter((id) => !results.has(id));
    while (ids.length && !signal.aborted) {
      progress(summary(listed.length));
      const batch = ids.splice(0, BATCH_JOBS);
      const answer = await call("change-jobs", { ...request, ids: batch }).catch(({ message }) => ({
        results: {},
        unknown: batch,
        error: message,
      }));
      for (const [id, result] of Object.entries(answer.results)) results.set(Number(id), result);
      for (const id of answer.unknown) unknown.add(id);
      if (answer.error !== null) throw new Error(`${summary(listed.length)} Then: ${answer.error}`);
    }
    toast(summary(listed.length));
  };
}

export async function retryAll(queue, state) {
  const { ids, expired } = await call("failing-jobs", { queue, state });
  if (!ids.length) return toast(`No ${state} job has a recorded failure.`, "warn");
  const skipped = new Set(expired);
  const others = ids.filter((id) => !skipped.has(id));
  const isDelayed = state === "delayed";
  const text = isDelayed
    ? "These jobs are waiting after a failure. Jobs that your program has delayed stay delayed."
    : `${count(others.length)} will be retried, including any that your program gave up on.`;
  return formDialog({
    title: isDelayed ? `Run ${count(ids.length)} now?` : "Retry the failed jobs?",
    content: [
      h("p", text),
      expired.length > 0 && [
        h("p", "A job whose claim has expired may kill its worker. Retry those one at a time."),
        checkbox(`Also retry ${count(expired.length)} with an expired claim`, { name: "all" }),
      ],
    ],
    action: isDelayed ? "Run now" : "Retry",
    submit: changeAll({ queue, state, command: "retry_failed" }, "Retried", ({ all }) =>
      all ? ids : others,
    ),
  });
}

export async function discardAll(queue) {
  const { ids } = await call("failing-jobs", { queue, state: "failed" });
  if (!ids.length) return toast("There are no failed jobs.", "warn");
  const title = `Discard ${count(ids.length, "failed ")}?`;
  const request = { queue, state: "failed", command: "discard_failed" };
  return confirmDialog(title, IRREVERSIBLE, "Discard", changeAll(request, "Discarded", () => ids));
}
