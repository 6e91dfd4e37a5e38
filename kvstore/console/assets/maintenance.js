// The actions of the page "Cluster".

import { change, request } from "./api.js";
import { confirmDialog, formDialog } from "./dialogs.js";
import { checkbox, download, field, h, toast } from "./dom.js";
import { number, size } from "./format.js";
import { hexId } from "./names.js";

export const nameOf = (member) => member.name ?? hexId(member.ID);

export async function addMember() {
  let settings;
  const added = await formDialog({
    title: "Add member",
    content: [
      field("Name", {
        name: "name",
        required: true,
        pattern: "[^\\s,=]+",
        title: "No spaces, commas or equals signs",
      }),
      field("Peer URLs", { name: "urls", required: true, placeholder: "https://10.0.1.13:2380" }),
      checkbox("Add as a learner, which does not count for the majority until it is promoted", {
        name: "learner",
        checked: true,
      }),
    ],
    action: "Add",
    async submit({ name, urls, learner }) {
      const peerURLs = urls.split(/[\s,;]+/).filter(Boolean);
      const response = await change("cluster/member/add", {
        peerURLs,
        isLearner: Boolean(learner),
      });
      settings = startSettings(name, response);
    },
  });
  if (!added) return;
  await formDialog({
    title: "Start the new member",
    content: [
      h(
        "p",
        "Start it with an empty data directory, its listen and client URLs, and these variables:",
      ),
      h("pre", { tabIndex: 0 }, settings),
    ],
    action: "Done",
  });
}

function startSettings(name, { member, members }) {
  const peers = members.flatMap((each) =>
    each.peerURLs.map((url) => `${each.ID === member.ID ? name : nameOf(each)}=${url}`),
  );
  return [
    `ETCD_NAME="${name}"`,
    `ETCD_INITIAL_CLUSTER="${peers.join(",")}"`,
    `ETCD_INITIAL_ADVERTISE_PEER_URLS="${member.peerURLs.join(",")}"`,
    'ETCD_INITIAL_CLUSTER_STATE="existing"',
  ].join("\n");
}

export async function promote(member) {
  await change("cluster/member/promote", { ID: member.ID });
  toast(`${nameOf(member)} is now a voting member.`);
}

export function removeMember(member) {
  const text = [
    "The member stops, and cannot join again with its data directory.",
    member.local && " It serves this console: continue on another member afterwards.",
  ];
  return confirmDialog(`Remove ${nameOf(member)}?`, text, "Remove", async () => {
    await change("cluster/member/remove", { ID: member.ID });
    toast(`Removed ${nameOf(member)}.`);
  });
}

export async function moveLeader(member) {
  await change("move-leader", { id: member.ID });
  toast(`${nameOf(member)} is now the leader.`);
}

export function defragment(member) {
  return formDialog({
    title: `Defragment ${nameOf(member)}?`,
    content: h(
      "p",
      `The member copies its database, which needs about ${size(member.status.dbSizeInUse)} of free disk space. It continues to serve requests.`,
    ),
    action: "Defragment",
    async submit() {
      await change("defragment", { id: member.ID });
      toast(`Defragmented ${nameOf(member)}.`);
    },
  });
}

export function compact(current) {
  return formDialog({
    title: "Compact history",
    content: [
      h(
        "p",
        "Values that were replaced or deleted up to this revision can no longer be read, watched or restored.",
      ),
      field("Revision", {
        name: "revision",
        type: "number",
        min: 1,
        value: current,
        required: true,
      }),
    ],
    action: "Compact",
    danger: true,
    async submit({ revision }) {
      await change("kv/compaction", { revision, physical: true });
      toast(`Compacted up to revision ${number(revision)}.`);
    },
  });
}

export async function disarm(alarm) {
  await change("maintenance/alarm", { action: "DEACTIVATE", ...alarm });
  toast(`Disarmed ${alarm.alarm}.`);
}

export async function downloadSnapshot() {
  const response = await request("snapshot");
  const expected = Number(response.headers.get("Content-Length"));
  const blob = await response.blob().catch(() => null);
  if (!blob || blob.size < expected) {
    throw new Error("The download is incomplete. Try again, or use kvctl snapshot save.");
  }
  download(`snapshot-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.db`, blob);
  toast(`Downloaded a snapshot of ${size(blob.size)}.`);
}
