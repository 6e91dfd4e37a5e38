"""Failures as etcdctl v2 prints them."""

from __future__ import annotations

from typing import Final

from kvstore.cli.kvctl.failures import EXIT_ERROR, Failure
from kvstore.v2.errors import PermanentDirectory

EXIT_FROM_ETCD: Final = 4
V2_LEAD: Final = "Error:  "


class V2Failure(Failure):
    """An error of the v2 API; exit status 4."""

    lead = V2_LEAD

    def __init__(self, error: Exception) -> None:
        message = str(error)
        if isinstance(error, PermanentDirectory):
            message += "\nThe directory has keys and no TTL. To make them expire, use updatedir."
        super().__init__(message, EXIT_FROM_ETCD)


class IsADirectory(Failure):
    """The key is a directory. etcdctl v2 prints this without "Error"."""

    lead = ""

    def __init__(self, key: str) -> None:
        super().__init__(f"{key}: is a directory", EXIT_ERROR)
