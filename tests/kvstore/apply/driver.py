"""Drives a state machine as the node and the RPC layer do: validates, then applies or queries."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from consensus.types import Entry
from kvstore.apply.commands import is_read_only
from kvstore.apply.machine import KVStateMachine
from kvstore.errors import Status
from kvstore.mvcc import validate
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.pb.mvccpb_pb2 import Event

FIELDS = {
    pb.PutRequest: "put",
    pb.DeleteRangeRequest: "delete_range",
    pb.TxnRequest: "txn",
    pb.CompactionRequest: "compaction",
    pb.LeaseGrantRequest: "lease_grant",
    pb.LeaseRevokeRequest: "lease_revoke",
    pb.AlarmRequest: "alarm",
}
VALIDATORS: dict[type, Any] = {
    pb.RangeRequest: validate.validate_range,
    pb.PutRequest: validate.validate_put,
    pb.DeleteRangeRequest: validate.validate_delete_range,
    pb.TxnRequest: validate.validate_txn,
}


class Driver:
    """A state machine whose log entries are the calls."""

    def __init__(self, directory: Path, **options: Any) -> None:
        self.directory = directory
        self.options = options
        self.machine = KVStateMachine(directory, **options)
        self.index = self.machine.position().index

    def call(self, request: Any) -> Any:
        """Handle a request as a member would; return a response or a ``Status``."""
        error = VALIDATORS.get(type(request), lambda _: None)(request)
        if error is not None:
            return error
        if isinstance(request, pb.RangeRequest | pb.LeaseLeasesRequest) or (
            isinstance(request, pb.TxnRequest) and is_read_only(request)
        ):
            return self.machine.query(request)
        return self.apply(Command(**{FIELDS[type(request)]: request}))

    def apply(self, command: Command, term: int = 1) -> Any:
        """Apply a command as the next log entry."""
        self.index += 1
        return self.machine.apply(Entry(term, self.index, 0, command.SerializeToString()))

    def put(self, key: bytes, value: bytes = b"v", **fields: Any) -> Any:
        return self.call(pb.PutRequest(key=key, value=value, **fields))

    def fill(self, count: int, value: bytes = b"v") -> None:
        """Put ``count`` keys in one batch."""
        entries = []
        for number in range(count):
            self.index += 1
            command = Command(put=pb.PutRequest(key=b"key-%06d" % number, value=value))
            entries.append(Entry(1, self.index, 0, command.SerializeToString()))
        self.machine.apply_batch(entries)

    def range(self, key: bytes, range_end: bytes = b"", **fields: Any) -> Any:
        return self.call(pb.RangeRequest(key=key, range_end=range_end, **fields))

    def delete(self, key: bytes, range_end: bytes = b"", **fields: Any) -> Any:
        return self.call(pb.DeleteRangeRequest(key=key, range_end=range_end, **fields))

    def compact(self, revision: int) -> Any:
        """Compact; the physical compaction stays pending."""
        return self.call(pb.CompactionRequest(revision=revision))

    def finish_compaction(self) -> None:
        """Complete the pending physical compaction."""
        while self.machine.compacting:
            self.machine.tick()

    def reopen(self) -> None:
        """Close and open the machine, as a restart does."""
        self.machine.close()
        self.machine = KVStateMachine(self.directory, **self.options)


def keys_of(response: Any) -> list[bytes]:
    """Return the keys in a RangeResponse."""
    assert not isinstance(response, Status), response
    return [pair.key for pair in response.kvs]


class LeaseRecorder:
    """A lease listener that records its calls."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, int, int]] = []

    def granted(self, id: int, ttl_s: int) -> None:
        self.calls.append(("granted", id, ttl_s))

    def revoked(self, id: int) -> None:
        self.calls.append(("revoked", id, 0))

    def reset(self) -> None:
        self.calls.append(("reset", 0, 0))


class WatchRecorder:
    """A watch sink that records its calls."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, int]] = []
        self.events: list[tuple[int, list[Event]]] = []
        """(revision, its events)."""

    def has_watchers(self) -> bool:
        return True

    def notify(self, revision: int, events: Sequence[Event]) -> None:
        self.calls.append(("notify", revision))
        self.events.append((revision, list(events)))

    def stage(self) -> Any:
        staged: dict[int, list[Event]] = {}
        return SimpleNamespace(
            add=lambda revision, events: staged.setdefault(revision, []).extend(events),
            publish=lambda: [self.notify(*each) for each in staged.items()],
        )

    def restored(self) -> None:
        self.calls.append(("restored", 0))

    def compacted(self, revision: int) -> None:
        self.calls.append(("compacted", revision))
