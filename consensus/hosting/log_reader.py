"""Reads the log of a running member: from its end, and only as far back as a request needs."""

from __future__ import annotations

from collections.abc import Iterable

import attrs

from consensus.backup.entries import LogFilter, LoggedCommand, select_recent, tail_attempts
from consensus.backup.history import read_history, read_in_thread
from consensus.backup.tail import LogTail
from consensus.errors import ReadFailed, Unsupported
from consensus.member.member import GroupMember
from consensus.types import Committed


class LogReader:
    """Serves one request. It tries the engine's log in memory first, and then reads the files.

    Raises:
        Unsupported: the member has no data directory.
    """

    def __init__(self, group: GroupMember, where: LogFilter) -> None:
        engine = group.parts.engine
        if engine.data_directory is None:
            raise Unsupported("this member's engine keeps no log on disk")
        self._where = where
        status = engine.status()
        self._tail = LogTail(
            directory=engine.data_directory,
            last_index=status.log_index,
            commit_index=min(status.commit_index, status.log_index),
            applied=group.parts.applier.applied,
            offset_ms=group.time.offset_ms,
            logged_after=engine.logged_after,
            index_of_key=group.call_service.state.index_of_key,
        )
        adapters = group.router.with_methods.values()
        stats = [each for adapter in adapters for each in adapter.stats.copy().values()]
        self._errors = {at: error for each in stats for at, error in each.latest_errors.copy()}
        self._refusals = {at for each in stats for at in each.latest_refusals.copy()}
        runs = group.machine.schedule.latest_runs.copy()
        self._runs = {at: ".".join(filter(None, names)) for at, *names in runs}

    async def read(self) -> list[LoggedCommand]:
        """Return the selected entries. A cancellation also ends the work in the thread."""
        for batches in tail_attempts(self._tail, self._where):
            found = await read_in_thread(self._select_recent, batches)
            if found is not None:
                return found
        return await read_in_thread(self._select_stored)

    def _select_recent(self, batches: Iterable[Committed]) -> list[LoggedCommand] | None:
        return select_recent(self._tail, self._where, batches, self._annotate)

    def _select_stored(self) -> list[LoggedCommand]:
        tail = self._tail
        history = read_history(tail.directory, tail.commit_index)
        if history.damage and history.last_index < tail.commit_index:
            raise ReadFailed(history.damage)
        if history.base_index <= tail.applied.index <= history.last_index:
            history.offset_ms = tail.offset_ms
        return self._where.select(history, self._annotate)

    def _annotate(self, entry: LoggedCommand) -> LoggedCommand:
        error, refused = self._errors.get(entry.index, ""), entry.index in self._refusals
        if (ran := self._runs.get(entry.index, "")) or error or refused:
            return attrs.evolve(entry, error=error, refused=refused, ran=ran)
        return entry
