"""Tables with borders."""

from __future__ import annotations

from collections.abc import Sequence

from kvstore.cli.kvctl.golang import duration, size
from kvstore.cli.kvctl.printers import Health, Printer, SnapshotStatus
from kvstore.cli.kvctl.printers.simple import member_row, snapshot_row, status_row
from kvstore.pb import etcdserverpb_pb2 as pb


def framed(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the lines of a table."""
    widths = [max(len(cell) for cell in column) for column in zip(header, *rows, strict=True)]
    rule = "+" + "+".join("-" * (width + 2) for width in widths) + "+"
    titles = []
    for title, width in zip(header, widths, strict=True):
        left = (width - len(title)) // 2
        titles.append(" " * left + title.upper() + " " * (width - len(title) - left))
    lines = [rule, "| " + " | ".join(titles) + " |", rule]
    for row in rows:
        cells = (cell.rjust(width) for cell, width in zip(row, widths, strict=True))
        lines.append("| " + " | ".join(cells) + " |")
    return [*lines, rule] if rows else lines


class TablePrinter(Printer):
    """Tables for members, endpoints and snapshots."""

    name = "table"

    def member_list(self, answer: pb.MemberListResponse) -> None:
        header = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"]
        self.write(*framed(header, [member_row(member) for member in answer.members]))

    def endpoint_health(self, all_health: Sequence[Health]) -> None:
        rows = [
            [each.endpoint, str(each.healthy).lower(), duration(each.took_s), each.error]
            for each in all_health
        ]
        self.write(*framed(["endpoint", "health", "took", "error"], rows))

    def endpoint_status(self, statuses: Sequence[tuple[str, pb.StatusResponse]]) -> None:
        header = [
            "endpoint",
            "ID",
            "version",
            "db size",
            "is leader",
            "is learner",
            "raft term",
            "raft index",
            "raft applied index",
            "errors",
            "in use",
            "quota",
        ]
        rows = [
            [*status_row(endpoint, status), size(status.dbSizeInUse), size(status.dbSizeQuota)]
            for endpoint, status in statuses
        ]
        self.write(*framed(header, rows))

    def endpoint_hashkv(self, hashes: Sequence[tuple[str, pb.HashKVResponse]]) -> None:
        rows = [[endpoint, str(answer.hash)] for endpoint, answer in hashes]
        self.write(*framed(["endpoint", "hash"], rows))

    def snapshot_status(self, status: SnapshotStatus) -> None:
        header = ["hash", "revision", "total keys", "total size"]
        self.write(*framed(header, [snapshot_row(status)]))
