"""The client's exceptions. All but ``SnapshotDamaged`` are ``EtcdError``s with a gRPC status.

- ``EndpointsUnavailable``: no endpoint could be reached. A write was certainly not sent.
- ``OutcomeUnknown``: a write was sent and its answer was lost. It may have been applied, or may
  be applied yet; only reading the state can tell. The client never sends such a write again.
- ``Compacted``: the requested history is deleted up to ``compact_revision``.
- ``WatchCanceled``, ``LeaseLost``: the server ended the watch; the lease expired or was revoked.
- plain ``EtcdError``: the server answered with this status, and nothing was applied.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping

from kvstore.errors import COMPACTED, LEASE_NOT_FOUND, Code, EtcdError, Status


class TlsProblem(enum.Enum):
    """Why a TLS connection failed."""

    HOST_NAME = enum.auto()
    """The server's certificate is for another host."""
    CERTIFICATE = enum.auto()
    """A certificate of either side is missing, unusable or not trusted."""


class EndpointsUnavailable(EtcdError):
    """None of the endpoints answered. ``failures`` maps each endpoint to the reason.

    ``tls_problems`` has the causes of failed TLS connections.
    """

    def __init__(
        self, failures: Mapping[str, str], tls_problems: Iterable[TlsProblem] = ()
    ) -> None:
        reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in failures.items())
        which = "the endpoint did not answer" if len(failures) == 1 else "no endpoint answered"
        super().__init__(Status(Code.UNAVAILABLE, f"{which} ({reasons})"))
        self.failures = dict(failures)
        self.tls_problems = frozenset(tls_problems)


class OutcomeUnknown(EtcdError):
    """A write was sent but not answered. It may have been applied, or may be applied later."""

    def __init__(self, status: Status) -> None:
        super().__init__(
            Status(status.code, f"{status.message}; the write may or may not have been applied")
        )


class Compacted(EtcdError):
    """The requested revision has been compacted.

    ``compact_revision`` is the oldest revision that can still be read.
    """

    def __init__(self, compact_revision: int) -> None:
        super().__init__(
            Status(
                COMPACTED.code,
                f"{COMPACTED.message} (the oldest that can be read is {compact_revision})",
            )
        )
        self.compact_revision = compact_revision


class WatchCanceled(EtcdError):
    """The server canceled a watch for a reason other than compaction."""

    def __init__(self, reason: str) -> None:
        super().__init__(Status(Code.CANCELED, f"watch canceled by the server: {reason}"))
        self.reason = reason
        """The server's explanation, such as a missing permission."""


class LeaseLost(EtcdError):
    """The lease expired or was revoked, and its keys were deleted."""

    def __init__(self, lease_id: int, reason: str = "") -> None:
        why = f": {reason}" if reason else ""
        super().__init__(Status(LEASE_NOT_FOUND.code, f"lease {lease_id:016x} is lost{why}"))
        self.lease_id = lease_id
        """The ID of the lost lease. The message shows it in hexadecimal."""


class SnapshotDamaged(Exception):
    """A snapshot is incomplete or has a wrong hash."""
