// The page "Leases".

import { ApiError, call, change } from "./api.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { actions, button, empty, field, form, h, heading, href, table, toast } from "./dom.js";
import { duration, number, plural } from "./format.js";
import { liveView } from "./live.js";
import { hexId, keyLink, parseLeaseId } from "./names.js";
import { session } from "./session.js";

const INLINE_KEYS_MAX = 3;

export const leaseLink = (id) =>
  h("a.mono", { href: href("leases", { id: hexId(id) }) }, hexId(id));

export function leasesPage(parameters, signal) {
  const wanted = parameters.get("id")?.trim() ?? "";
  let page = 0;
  const command = (text, run, options) => button(text, () => run().then(view.refresh), options);

  function row(lease) {
    const id = hexId(lease.id);
    return [
      h("code", id),
      [
        duration(lease.ttl),
        h("progress", { max: lease.granted, value: lease.ttl, ariaLabel: "Remaining time" }),
      ],
      duration(lease.granted),
      keyList(lease),
      actions(
        command("Renew", () => renew(lease), { label: `Renew ${id}` }),
        command("Revoke", () => revoke(lease), { label: `Revoke ${id}`, tone: "danger" }),
      ),
    ];
  }

  function pager({ page: shown, pages }) {
    return [
      h("span.note", `Page ${number(shown + 1)} of ${number(pages)}`),
      command("Previous", async () => (page = (shown + pages - 1) % pages)),
      command("Next", async () => (page = (shown + 1) % pages)),
    ];
  }

  const view = liveView(signal, async () => {
    const result = await call(
      "leases",
      wanted ? { id: parseLeaseId(wanted) } : { page },
      signal,
    ).catch(explain);
    if (!result.leases.length) {
      return h(
        "section.card",
        empty(wanted ? "This lease does not exist. It may have expired." : "No leases."),
      );
    }
    return h(
      "section.card",
      heading(h("h2", plural(result.total, "lease")), result.pages > 1 && pager(result)),
      table(
        ["ID", "Remaining", "Granted", "Keys", !session.readOnly && "Actions"],
        result.leases.map(row),
      ),
    );
  });
  const filter = form(
    "filter",
    (values) => (location.hash = href("leases", values)),
    field("Lease ID", { name: "id", value: wanted, placeholder: "All leases" }),
    h("button", "Find"),
  );
  const title = heading(
    h("h1", "Leases"),
    !session.readOnly && command("Grant lease", grant, { tone: "primary" }),
  );
  return { content: [title, filter, view.element] };
}

function explain(error) {
  if (error.message === "permission denied") {
    error.message +=
      ": a lease has keys that you may not read. Open your leases by their IDs, or from their keys";
  }
  throw error;
}

function keyList({ keys, count }) {
  const links = keys.map((key) => h("div", keyLink(atob(key))));
  if (count <= INLINE_KEYS_MAX) return count ? links : h("span.note", "None");
  const rest = count > keys.length && h("small", `and ${number(count - keys.length)} more`);
  return h("details", h("summary", plural(count, "key")), links, rest);
}

function grant() {
  return formDialog({
    title: "Grant lease",
    content: field("Time to live in seconds", {
      name: "TTL",
      type: "number",
      min: 1,
      value: 60,
      required: true,
    }),
    action: "Grant",
    submit: async (values) =>
      toast(`Granted lease ${hexId((await change("lease/grant", values)).ID)}.`),
  });
}

async function renew({ id }) {
  const { result, error } = await change("lease/keepalive", { ID: id });
  if (error) throw new ApiError(error);
  if (!result.TTL) throw new Error("The lease has expired.");
  toast(`Renewed for ${duration(result.TTL)}.`);
}

function revoke({ id, count }) {
  const text = `This deletes the lease and its ${plural(count, "key")}.`;
  return confirmDialog(`Revoke lease ${hexId(id)}?`, text, "Revoke", () =>
    change("lease/revoke", { ID: id }),
  );
}
