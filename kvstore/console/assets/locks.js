// The page "Locks": locks and elections with their holders and waiters.

import { call, change } from "./api.js";
import { escapeBytes, unescapeBytes } from "./bytes.js";
import { confirmDialog } from "./dialogs.js";
import { badge, button, empty, field, form, h, heading, href, table } from "./dom.js";
import { number, plural } from "./format.js";
import { leaseLink } from "./leases.js";
import { liveView } from "./live.js";
import { keyLink } from "./names.js";
import { keyRange, prefixRange, toArgument } from "./ranges.js";
import { canWrite, readableParts } from "./session.js";

export function locksPage(parameters, signal) {
  const wanted = parameters.get("prefix") ?? "";
  const prefix = unescapeBytes(wanted);
  const ranges = toArgument(readableParts(prefixRange(prefix)));
  const view = liveView(signal, async () => {
    const { locks, complete } = await call("locks", { prefix: btoa(prefix), ranges }, signal);
    return [
      !complete &&
        h("p.notice.warn", "This list is incomplete. Enter a longer prefix to see other locks."),
      complete && !locks.length && h("section.card", empty("No locks or elections.")),
      locks.map((lock) => lockCard(lock, view.refresh)),
    ];
  });
  const filter = form(
    "filter",
    (values) => (location.hash = href("locks", values)),
    field("Prefix", { name: "prefix", value: wanted, placeholder: "All locks" }),
    h("button", "Find"),
  );
  return { content: [heading(h("h1", "Locks and elections")), filter, view.element] };
}

function lockCard({ name, waiters, queue }, refresh) {
  const title = escapeBytes(atob(name));
  const [holder] = queue;
  const unlisted = waiters + 1 - queue.length;
  const row = ({ key, lease, revision }, position) => [
    position ? badge(`Waiter ${position}`) : badge("Holder", "accent"),
    keyLink(atob(key)),
    leaseLink(lease),
    number(revision),
  ];
  return h(
    "section.card",
    heading(
      h("h2", h("span.mono", title), " ", h("span.note", plural(waiters, "waiter"))),
      canWrite(keyRange(atob(holder.key))) &&
        button("Release", () => release(title, holder).then(refresh), {
          tone: "danger",
          label: `Release ${title}`,
        }),
    ),
    table(["Position", "Key", "Lease", "Revision"], queue.map(row)),
    unlisted > 0 && h("p.note", `and ${number(unlisted)} more`),
  );
}

function release(title, { key, revision }) {
  const text =
    "The next waiter gets the lock. The current holder is not stopped, and may still act as if it had the lock.";
  return confirmDialog(`Release ${title}?`, text, "Release", async () => {
    const { succeeded } = await change("kv/txn", {
      compare: [{ key, target: "CREATE", result: "EQUAL", create_revision: revision }],
      success: [{ request_delete_range: { key } }],
    });
    if (!succeeded) throw new Error("The holder has released the lock in the meantime.");
  });
}
