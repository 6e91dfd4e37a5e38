// Retries and discards jobs for the page "Jobs", one at a time or all of one state.

import { call } from "./api.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { checkbox, h, toast } from "./dom.js";
import { number } from "./format.js";

const BATCH_JOBS = 100;
const IRREVERSIBLE = "This cannot be undone.";

const count = (length, kind = "") => `${number(length)} ${kind}job${length === 1 ? "" : "s"}`;

async function change(request, id) {
  const { results } = await call("change-jobs", { ...request, ids: [id] });
  if (results[0]?.refused) throw new Error(results[0].refused);
  return results[0];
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
 * Only the listed jobs get a command, so a job that fails again is not retried twice. They are
 * removed from `ids`, so that a further attempt after an error continues with the others.
 */
async function changeAll(request, ids, verb, { signal, progress }) {
  const total = ids.length;
  let refused = 0;
  const summary = () => `${verb} ${number(total - ids.length - refused)} of ${count(total)}.`;
  while (ids.length && !signal.aborted) {
    progress(summary());
    const batch = ids.slice(0, BATCH_JOBS);
    const { results } = await call("change-jobs", { ...request, ids: batch }).catch((error) => {
      throw new Error(`${summary()} Then: ${error.message}`);
    });
    ids.splice(0, batch.length);
    refused += results.filter((result) => result?.refused).length;
  }
  toast(refused ? `${summary()} ${number(refused)} had left that state meanwhile.` : summary());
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
    submit: ({ all }, work) =>
      changeAll({ queue, state, command: "retry_failed" }, all ? ids : others, "Retried", work),
  });
}

export async function discardAll(queue) {
  const { ids } = await call("failing-jobs", { queue, state: "failed" });
  if (!ids.length) return toast("There are no failed jobs.", "warn");
  const title = `Discard ${count(ids.length, "failed ")}?`;
  return confirmDialog(title, IRREVERSIBLE, "Discard", (_, work) =>
    changeAll({ queue, state: "failed", command: "discard_failed" }, ids, "Discarded", work),
  );
}
