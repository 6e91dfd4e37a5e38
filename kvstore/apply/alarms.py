"""Alarms, which make every member refuse writes until they are disarmed."""

from __future__ import annotations

import struct
from typing import Final

from consensus.runtime.logs import get_logger
from kvstore.mvcc.records import add_checksum, verify_checksum
from kvstore.mvcc.store import Store
from kvstore.pb import etcdserverpb_pb2 as pb

log = get_logger(__name__)

_NAME: Final = struct.Struct(">iQ")
_ADVICE: Final = {
    pb.NOSPACE: "writes that need space are refused: free some (kvctl compaction, defrag), then "
    "kvctl alarm disarm. --auto-compaction-retention limits the history",
    pb.CORRUPT: "writes are refused: replace the member whose data differ, then kvctl alarm disarm",
}


class Alarms:
    """The raised alarms of a store, each an alarm type and the ID of the member that raised it."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.reload()

    def reload(self) -> None:
        """Read the alarms again after the store was aborted or replaced."""
        backend = self._store.backend
        self._active: set[tuple[int, int]] = set()
        with backend.txn.cursor(db=backend.alarms) as cursor:
            for name, stored in cursor:
                verify_checksum("alarm", name, stored)
                self._active.add(_NAME.unpack(name))
        self._update_flags()

    def _update_flags(self) -> None:
        types = {type for type, _ in self._active}
        self.no_space = pb.NOSPACE in types
        """Whether writes that need space are refused."""
        self.corrupt = pb.CORRUPT in types
        """Whether all writes are refused."""

    def get(self, type: int = pb.NONE) -> list[pb.AlarmMember]:
        """Return the raised alarms of one type, or all of them for NONE."""
        return [_alarm(*alarm) for alarm in sorted(self._active) if type in (pb.NONE, alarm[0])]

    def change(self, request: pb.AlarmRequest) -> list[pb.AlarmMember]:
        """Raise or disarm an alarm; return it, or nothing if there was none to disarm."""
        backend = self._store.backend
        alarm = (request.alarm, request.memberID)
        name = _NAME.pack(*alarm)
        if request.action == pb.AlarmRequest.ACTIVATE:
            if alarm not in self._active and request.alarm in _ADVICE:
                log.warning(_ADVICE[request.alarm], member_id=f"{request.memberID:x}")
            backend.txn.put(name, add_checksum(name, b""), db=backend.alarms)
            self._active.add(alarm)
        elif alarm in self._active:
            backend.txn.delete(name, db=backend.alarms)
            self._active.discard(alarm)
        else:
            return []
        self._update_flags()
        return [_alarm(*alarm)]


def _alarm(type: int, member_id: int) -> pb.AlarmMember:
    alarm = pb.AlarmMember(memberID=member_id)
    alarm.alarm = type  # type: ignore[assignment] # a request may have a type unknown to us
    return alarm
