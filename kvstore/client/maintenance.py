"""Members, status, alarms, hashes, defragmentation and snapshots."""

from __future__ import annotations

import hashlib
import os
from contextlib import aclosing
from pathlib import Path
from typing import Final, Self

from consensus.runtime.system.files import open_descriptor, replace_file, sync_directory, sync_file
from kvstore.client import rpcs
from kvstore.client.connection import Connection
from kvstore.client.errors import SnapshotDamaged
from kvstore.client.records import Alarm, AlarmType, HashKV, Member, MemberStatus, SavedSnapshot
from kvstore.pb import etcdserverpb_pb2 as pb

DIGEST_SIZE: Final = hashlib.sha256().digest_size
"""A snapshot ends with the SHA-256 of all that is before it."""


class MaintenanceCalls:
    """The calls of the Maintenance and Cluster services.

    ``endpoint`` is the address of a member; None uses the current one. All raise the errors of
    ``Connection.call``.
    """

    connection: Connection

    async def member_list(
        self, *, linearizable: bool = True, timeout_s: float | None = None
    ) -> tuple[Member, ...]:
        """Return the members of the cluster."""
        request = pb.MemberListRequest(linearizable=linearizable)
        answer = await self.connection.call(rpcs.MEMBER_LIST, request, timeout_s=timeout_s)
        return tuple(Member.of(each) for each in answer.members)

    async def status(
        self, endpoint: str | None = None, *, timeout_s: float | None = None
    ) -> MemberStatus:
        """Return the status of one member."""
        answer = await self.connection.call(
            rpcs.STATUS, pb.StatusRequest(), timeout_s=timeout_s, endpoint=endpoint
        )
        return MemberStatus.of(answer)

    async def alarms(self, *, timeout_s: float | None = None) -> tuple[Alarm, ...]:
        """Return all alarms."""
        request = pb.AlarmRequest(action=pb.AlarmRequest.GET)
        answer = await self.connection.call(rpcs.ALARM, request, timeout_s=timeout_s)
        return tuple(Alarm(each.memberID, AlarmType(each.alarm)) for each in answer.alarms)

    async def alarm_disarm(
        self,
        member_id: int = 0,
        alarm: AlarmType = AlarmType.NONE,
        *,
        timeout_s: float | None = None,
    ) -> tuple[Alarm, ...]:
        """Disarm one member's alarm, or all alarms, and return the alarms that were disarmed."""
        wanted = [Alarm(member_id, alarm)]
        if member_id == 0 and alarm is AlarmType.NONE:
            wanted = list(await self.alarms(timeout_s=timeout_s))
        disarmed: list[Alarm] = []
        for each in wanted:
            request = pb.AlarmRequest(
                action=pb.AlarmRequest.DEACTIVATE, memberID=each.member_id, alarm=each.type.value
            )
            answer = await self.connection.call(rpcs.ALARM, request, timeout_s=timeout_s)
            disarmed.extend(Alarm(gone.memberID, AlarmType(gone.alarm)) for gone in answer.alarms)
        return tuple(disarmed)

    async def hash_kv(
        self, endpoint: str | None = None, *, revision: int = 0, timeout_s: float | None = None
    ) -> HashKV:
        """Return the hash of a member's key history up to ``revision``, or of all of it for 0."""
        answer = await self.connection.call(
            rpcs.HASH_KV,
            pb.HashKVRequest(revision=revision),
            timeout_s=timeout_s,
            endpoint=endpoint,
        )
        return HashKV.of(answer)

    async def defragment(
        self, endpoint: str | None = None, *, timeout_s: float | None = None
    ) -> None:
        """Defragment a member's database, releasing its free space to the file system."""
        await self.connection.call(
            rpcs.DEFRAGMENT, pb.DefragmentRequest(), timeout_s=timeout_s, endpoint=endpoint
        )

    async def snapshot(
        self, path: str | os.PathLike[str], endpoint: str | None = None
    ) -> SavedSnapshot:
        """Save a member's state to ``path``.

        The file does not appear at ``path`` until it is complete, verified and synced. Raises
        ``SnapshotDamaged`` if the stream ends early or its hash is wrong, and ``OSError`` if the
        file cannot be written.
        """
        with SnapshotFile(Path(path)) as file:
            parts = self.connection.download(rpcs.SNAPSHOT, pb.SnapshotRequest(), endpoint=endpoint)
            async with aclosing(parts):  # a full disk also ends the stream
                async for part in parts:
                    file.write(part.blob, part.version)
            return file.finish()


class SnapshotFile:
    """Writes a snapshot to a temporary file, verifies its hash and renames it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._part = path.with_name(path.name + ".part")
        self._part.unlink(missing_ok=True)
        # Only for the owner: it has all values and password hashes.
        self._file = os.fdopen(
            open_descriptor(self._part, os.O_WRONLY | os.O_CREAT | os.O_EXCL), "wb"
        )
        self._hash = hashlib.sha256()
        self._tail = b""
        self._size = 0
        self._version = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()
        self._part.unlink(missing_ok=True)

    def write(self, blob: bytes, version: str = "") -> None:
        """Append data. The last ``DIGEST_SIZE`` bytes of the stream are the hash."""
        self._version = version or self._version
        self._file.write(blob)
        data = self._tail + blob
        body, self._tail = data[:-DIGEST_SIZE], data[-DIGEST_SIZE:]
        self._hash.update(body)
        self._size += len(body)

    def finish(self) -> SavedSnapshot:
        """Verify, sync and rename. Raises ``SnapshotDamaged``."""
        digest = self._hash.digest()
        if digest != self._tail:
            raise SnapshotDamaged(
                f"the snapshot from the server is incomplete or damaged: {self._size} bytes came, "
                f"with SHA-256 {digest.hex()}, but it says {self._tail.hex() or 'nothing'}"
            )
        self._file.flush()
        sync_file(self._file.fileno())
        replace_file(self._part, self._path)
        sync_directory(self._path.parent)
        return SavedSnapshot(str(self._path), self._size, digest, self._version)
