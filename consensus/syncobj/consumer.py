"""Replicated objects that share one ``SyncObj``."""

from __future__ import annotations

from typing import Any

from consensus.syncobj.deletions import RecordsDeletions, load_attributes


class SyncObjConsumer(RecordsDeletions):
    """An object with ``replicated`` methods, for the ``consumers`` of a ``SyncObj``.

    Attributes that are set after ``super().__init__()`` are the replicated state.
    """

    def __init__(self) -> None:
        self._syncObj: Any = None
        self.__local = {*vars(self), "_SyncObjConsumer__local"}

    def _raftyard_attach(self, syncObj: Any) -> None:
        """Called when the ``SyncObj`` is created."""
        self._syncObj = syncObj

    def _destroy(self) -> None:
        """Called when the ``SyncObj`` is destroyed."""
        self._syncObj = None

    def _serialize(self) -> Any:
        """Return the state for a snapshot."""
        return {name: value for name, value in vars(self).items() if name not in self.__local}

    def _deserialize(self, data: Any) -> None:
        """Restore the state from a result of ``_serialize``."""
        load_attributes(self, data, self.__local)
