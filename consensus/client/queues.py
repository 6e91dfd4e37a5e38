"""An operator's access to the jobs of a ``Queue``, for the console and the command line.

This package cannot import that class, so it calls the methods by their names.
"""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consensus.calls.dispatcher import Dispatcher, PendingCommand, Target
from consensus.calls.options import CallOptions
from consensus.client.wire import BadRequest
from consensus.errors import OutcomeUnknown
from consensus.machines.outcomes.results import raise_failure
from consensus.machines.signatures.encoding import encode_call
from consensus.machines.signatures.metadata import with_metadata
from consensus.types import Consistency

PAGE_JOBS: Final = 100
"""Jobs in a full result of ``list_items``, and the most commands that are sent together."""
EXPIRED: Final = "claim expired"
"""The cause of a failure that a worker could not report."""
UNKNOWN: Final = "not recorded"
SHOWN_IDS_MAX: Final = 10


class JobFailure(NamedTuple):
    """How a job's latest delivery has failed. ``time_ms`` is 0 if the cause is ``UNKNOWN``."""

    id: int
    cause: str
    time_ms: int


class CauseCount(NamedTuple):
    """The jobs in one state that have failed in the same way."""

    state: str
    name: str
    jobs: int
    latest_ms: int
    first_ids: str


class JobChanges(NamedTuple):
    """What has become of the commands for some jobs. Each command has its own outcome.

    A job that is in neither ``results`` nor ``unknown`` has not changed, because of ``error``.
    """

    results: dict[int, Any]
    """The result for each job whose command was applied. It may be a refusal."""
    unknown: list[int]
    """The jobs whose commands may have been applied, or may be applied later."""
    error: Exception | None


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

    async def failures(
        self, state: str, after: int = 0, last: float = math.inf
    ) -> list[JobFailure]:
        """Return the jobs in a state whose latest delivery has failed, within a range of IDs."""
        found = []
        while True:
            jobs = await self.page(state, after)
            for job in jobs:
                if (failure := job.get("last_failure")) and failure["is_latest"]:
                    found.append(JobFailure(job["id"], failure["cause"], failure["time_ms"]))
                elif state == "failed":
                    found.append(JobFailure(job["id"], UNKNOWN, 0))
            if len(jobs) < PAGE_JOBS or not after < jobs[-1]["id"] < last:
                return found
            after = jobs[-1]["id"]

    async def causes(self) -> list[CauseCount]:
        """Group the failures of each state by their cause, the most frequent first.

        A job that keeps killing its workers is only ever free or claimed, so those count too.
        """
        causes = []
        for state in "free", "claimed", "delayed", "failed":
            by_cause = defaultdict(list)
            for failure in await self.failures(state):
                by_cause[failure.cause].append(failure)
            for name, found in sorted(by_cause.items(), key=lambda pair: -len(pair[1])):
                latest_ms = max(each.time_ms for each in found)
                causes.append(CauseCount(state, name, len(found), latest_ms, first_ids(found)))
        return causes

    async def change(self, command: str, state: str, ids: Sequence[int]) -> JobChanges:
        """Send a command for each job, and return their outcomes, even if some of them fail.

        ``state`` is where the jobs were listed, so that running a retry early never revives a job
        that has failed for good since. Like a proxy's calls, the commands survive a failover, and
        are applied at most once.
        """
        kind, metadata = (self._target, self._options.timeout_s, None), {"raftyard-state": state}
        calls = [with_metadata(encode_call(command, {"id": each}), metadata) for each in ids]
        pending = [PendingCommand(self._dispatcher, kind, call, False) for call in calls]
        await asyncio.gather(*map(self._dispatcher.portal.wait_async, pending))
        results, unknown = {}, []
        errors: list[Exception] = []
        for job, sent in zip(ids, pending, strict=True):
            try:
                raise_failure(result := sent.outcome().result)
                results[job] = result
            except Exception as error:
                if isinstance(error, OutcomeUnknown):
                    unknown.append(job)
                    errors.insert(0, error)  # another error could claim that nothing was applied
                else:
                    errors.append(error)
        return JobChanges(results, unknown, errors[0] if errors else None)


def first_ids(found: Sequence[JobFailure]) -> str:
    """Return the IDs of the first few jobs, for display."""
    shown = ", ".join(str(each.id) for each in found[:SHOWN_IDS_MAX])
    return f"{shown}, ..." if len(found) > SHOWN_IDS_MAX else shown


def is_refusal(result: Any) -> bool:
    """Return whether a result of ``change`` says that the job is in another state by now."""
    return isinstance(result, dict) and "refused" in result
