"""Exceptions of PySyncObj's API."""

from __future__ import annotations

from consensus.errors import _reduce_exception


class SyncObjException(Exception):
    """A call failed. ``errorCode`` is a ``FAIL_REASON``, "Timeout", "BindError" or a message."""

    __reduce_ex__ = _reduce_exception

    def __init__(self, errorCode: int | str, *args: object) -> None:
        super().__init__(errorCode, *args)
        self.errorCode = errorCode


class SyncObjExceptionWrongVer(SyncObjException):
    """The cluster uses the code version ``ver``, which this program does not have."""

    def __init__(self, ver: int) -> None:
        super().__init__("wrongVer", f"the cluster uses code version {ver}; upgrade this program")
        self.ver = ver


class InvalidSetting(SyncObjException, AssertionError):
    """A setting is invalid. PySyncObj raises ``AssertionError`` in this case."""
