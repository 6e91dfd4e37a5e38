// The page "Watch": changes of keys as they happen.

import { ApiError, replaceToken, stream, token } from "./api.js";
import { escapeBytes, toText, unescapeBytes } from "./bytes.js";
import {
  badge,
  button,
  empty,
  errorBox,
  field,
  fill,
  form,
  h,
  heading,
  table,
  tableRow,
} from "./dom.js";
import { number, plural } from "./format.js";
import { keyLink } from "./names.js";
import { sleep } from "./live.js";
import { keyRange, prefixRange, toFields } from "./ranges.js";
import { readableParts } from "./session.js";

const COLUMNS = ["Received", "Revision", "Event", "Key", "Value"];
const ROWS_MAX = 500;
const PREVIEW_CHARACTERS = 160;
const RETRY_MS = 1000;
const RENDER_MS = 100;

/**
 * Watches ranges until `signal` is aborted. Each of `positions` is { range, revision }, and is
 * advanced with the events, so that a new connection neither misses nor repeats one.
 */
async function follow(positions, signal, onEvents, onConnected) {
  while (!signal.aborted) {
    const requests = positions.map(({ range, revision }, index) => ({
      create_request: {
        ...toFields(range),
        start_revision: revision,
        watch_id: index + 1,
        progress_notify: true,
      },
    }));
    const sent = token();
    let waiting = positions.length;
    try {
      for await (const response of stream("watch", requests, signal)) {
        if (signal.aborted) return;
        if (response.canceled) throw cancellation(response);
        const { created, events, header, watch_id } = response;
        const position = positions[watch_id - 1];
        const next = Number(events?.at(-1).kv.mod_revision ?? header.revision) + 1;
        position.revision = created ? position.revision || next : Math.max(position.revision, next);
        if (created && --waiting === 0) onConnected(true);
        if (events) onEvents(events);
      }
    } catch (error) {
      if (signal.aborted) return;
      if (error.needsToken) await replaceToken(sent).catch(() => false);
      else if (!error.unavailable) throw error;
    }
    onConnected(false);
    await sleep(RETRY_MS);
  }
}

function cancellation({ compact_revision, cancel_reason = "the watch was canceled" }) {
  if (!compact_revision) return new ApiError({ message: cancel_reason });
  return new Error(
    `The history before revision ${number(compact_revision)} was compacted. Start at a later revision.`,
  );
}

function preview(bytes) {
  const text = toText(bytes) ?? escapeBytes(bytes.slice(0, PREVIEW_CHARACTERS));
  return text.length > PREVIEW_CHARACTERS ? `${text.slice(0, PREVIEW_CHARACTERS)}…` : text;
}

function eventRow({ type, kv }, time) {
  return tableRow(COLUMNS, [
    time,
    number(kv.mod_revision),
    type === "DELETE" ? badge("Delete", "bad") : badge("Put", "good"),
    keyLink(atob(kv.key)),
    h("code", preview(atob(kv.value ?? ""))),
  ]);
}

/** A table of the latest events, which is updated at most every RENDER_MS. */
function eventLog() {
  const events = table(COLUMNS, []);
  const [rows] = events.tBodies;
  const placeholder = empty("Changes appear here as they happen.");
  const counter = h("span.note");
  let pending = [];
  let total = 0;

  function render() {
    const time = new Date().toTimeString().slice(0, 8);
    rows.prepend(
      ...pending
        .splice(0)
        .reverse()
        .map((event) => eventRow(event, time)),
    );
    while (rows.children.length > ROWS_MAX) rows.lastChild.remove();
    fill(counter, plural(total, "event"), total > ROWS_MAX && `, the last ${ROWS_MAX} shown`);
    events.hidden = !total;
    placeholder.hidden = total > 0;
  }

  function add(received) {
    if (!pending.length) setTimeout(render, RENDER_MS);
    pending = pending.concat(received).slice(-ROWS_MAX);
    total += received.length;
  }

  function clear() {
    [pending, total] = [[], 0];
    fill(rows);
    render();
  }

  return { content: [events, placeholder], counter, add, clear };
}

export function watchPage(parameters, signal) {
  const log = eventLog();
  const state = h("span", { role: "status" });
  const problem = h("div");
  const toggle = button("Pause", () => (running ? stop("Paused") : void resume()));
  let positions;
  let running = null;

  function stop(text) {
    running?.abort();
    running = null;
    fill(state, badge(text));
    fill(toggle, "Resume");
  }

  async function resume() {
    stop("Connecting");
    running = new AbortController();
    fill(toggle, "Pause");
    fill(problem);
    const onConnected = (live) =>
      fill(state, live ? badge("Live", "good") : badge("Reconnecting", "warn"));
    try {
      if (!positions.length) throw new Error("You may not read these keys.");
      await follow(positions, AbortSignal.any([signal, running.signal]), log.add, onConnected);
    } catch (error) {
      stop("Stopped");
      fill(problem, errorBox(error));
    }
  }

  function start({ name, scope, revision = 0 }) {
    const wanted = (scope === "key" && name ? keyRange : prefixRange)(unescapeBytes(name));
    positions = readableParts(wanted).map((range) => ({ range, revision: Number(revision) }));
    log.clear();
    resume();
  }

  const scope = parameters.has("key") ? "key" : "prefix";
  const name = parameters.get(scope) ?? "";
  start({ name, scope });
  const filter = form(
    "filter",
    start,
    field("Key or prefix", { name: "name", value: name, placeholder: "All keys" }),
    field("Match", {
      name: "scope",
      value: scope,
      options: { prefix: "Prefix", key: "Exact key" },
    }),
    field("From revision", { name: "revision", type: "number", min: 1, placeholder: "Now" }),
    h("button.primary", "Start"),
  );
  const controls = heading(h("div", state, " ", log.counter), toggle, button("Clear", log.clear));
  return {
    content: [heading(h("h1", "Watch")), filter, problem, h("section.card", controls, log.content)],
  };
}
