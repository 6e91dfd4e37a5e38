"""An operator's access to the jobs of a ``Queue``, for the console and the command line.

This package cannot import that class, so it calls the methods by their names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consensus.calls.dispatcher import Dispatcher, PendingCommand, Target
from consensus.calls.options import CallOptions
from consensus.machines.calls.encoding import encode_call
from consensus.machines.outcomes.results import raise_failure
from consensus.remote.wire import BadRequest
from consensus.types import Consistency

PAGE_JOBS: Final = 100
"""Jobs in a full result of ``list_items``, and the most commands that are sent together."""
EXPIRED: Final = "claim expired"
"""The cause of a failure that a worker could not report."""


class Failure(NamedTuple):
    """How a job's latest delivery has failed. ``cause`` is empty if the queue does not know."""

    id: int
    cause: str
    time_ms: int


class RemoteQueue:
    """The queue with a name from ``GroupReport.jobs``."""

    def __init__(self, dispatcher: Dispatcher, name: str, timeout_s: float) -> None:
        self._dispatcher = dispatcher
        self._target = Target.named(name, is_default=True)
        self._options = CallOptions(Consistency.LINEARIZABLE, timeout_s)

    async def page(self, state: str, after: int) -> list[dict[str, Any]]:
        """Return the result of ``list_items``."""
        request = encode_call("list_items", {"state": state, "after": after})
        jobs = await self._dispatcher.read(self._target, request, self._options)
        if not isinstance(jobs, list) or not all(
            isinstance(job, dict) and job.keys() >= {"id", "item"} for job in jobs
        ):  # a refusal, or a subclass's own method of that name
            raise BadRequest(f"the jobs cannot be listed: {jobs!s:.200}")
        return jobs

    async def failures(self, state: str) -> list[Failure]:
        """Return all failed jobs, or all delayed jobs that wait for a retry after a failure."""
        found, after = [], 0
        while True:
            jobs = await self.page(state, after)
            for job in jobs:
                if (last := job.get("last_failure")) and last["is_latest"]:
                    found.append(Failure(job["id"], last["cause"], last["time_ms"]))
                elif state == "failed":
                    found.append(Failure(job["id"], "", 0))
            if len(jobs) < PAGE_JOBS or jobs[-1]["id"] <= after:
                return found
            after = jobs[-1]["id"]

    async def change(self, command: str, ids: Sequence[int]) -> list[Any]:
        """Send a command for each job, and return the results, which may be refusals.

        Like a proxy's calls, the commands survive a failover, and are applied at most once.
        """
        kind = self._target, self._options.timeout_s, None
        calls = [encode_call(command, {"id": each}) for each in ids]
        pending = [PendingCommand(self._dispatcher, kind, call, False) for call in calls]
        await asyncio.gather(*map(self._dispatcher.portal.wait_async, pending))
        results = [each.outcome().result for each in pending]
        for result in results:
            raise_failure(result)
        return results


def is_refusal(result: Any) -> bool:
    """Return whether a result of ``change`` says that the job is in another state by now."""
    return isinstance(result, dict) and "refused" in result
