"""Warns when the members stop accepting a client.

Watches, subscriptions, idle workers and waiters for a lock retry without a timeout, so no caller
ever sees their errors. They must keep retrying, because the refusal may be part of a rotation.
"""

from __future__ import annotations

from collections.abc import Collection

from consensus.client.failures import Failure, Reason
from consensus.runtime.logs import get_logger

log = get_logger(__name__)


class Refusals:
    """Receives the outcome of each dial of one client, and logs each series of refusals once.

    The warning is due when an endpoint refuses, and no other endpoint serves. So a single member
    with wrong settings causes none, and cannot cause one each time that the client passes it.
    """

    def __init__(self, endpoints: Collection[str]) -> None:
        self._count = len(set(endpoints))
        self._obstacles: dict[str, str] = {}
        """The endpoints that were dialled since one has served, each with its refusal or ""."""
        self._was_accepted = False
        """Whether the client was accepted since its start or the last warning."""

    def note_accepted(self, endpoint: str, *, serves: bool) -> None:
        """Note a new connection. A member that does not serve may be cut off from its group."""
        if serves or endpoint not in self._obstacles or self._obstacles[endpoint]:
            self._was_accepted = True
        self._obstacles = {} if serves else self._obstacles | {endpoint: ""}

    def note_failure(self, endpoint: str, failure: Failure) -> None:
        """Note a dial that has failed."""
        is_refusal = failure.reason is Reason.REFUSED
        self._obstacles[endpoint] = f"{endpoint} {failure.text}" if is_refusal else ""
        if is_refusal and self._was_accepted and len(self._obstacles) == self._count:
            self._was_accepted = False
            log.warning(
                "this client is no longer accepted, and keeps retrying. Check whether its secret, "
                "credential or certificate has been replaced or has expired",
                reason="; ".join(filter(None, self._obstacles.values())),
            )
