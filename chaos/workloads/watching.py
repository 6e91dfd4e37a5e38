"""Watches of every kind that are interrupted and resumed while keys change."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Final

import attrs
import grpc

from chaos.checkers.durability import check_convergence
from chaos.checkers.replay import check_replay
from chaos.checkers.watches import check_watches
from chaos.history.format import Notice, Operation, SeenEvent, Watcher
from chaos.workloads.base import Check, Helper, Setting, WorkloadOptions
from chaos.workloads.kv import KvProcess, KvWorkload
from kvstore.client import AsyncClient, Compacted, EtcdError, Event, EventType, Put, Watch
from kvstore.pb import etcdserverpb_pb2 as pb

PREFIX: Final = "watch/"
WATCHERS: Final = 8
PAST_MAX: Final = 50
AHEAD_MAX: Final = 20
"""How far behind and ahead of the current revision a watch may start."""

RESUME: Final = 0.7
"""Probability that an interrupted watch is resumed, instead of replaced by another one."""

PROGRESS: Final = 0.02
"""Probability that a watcher requests a progress notification, at each poll."""

DURATION_S: Final = (0.3, 2.0)
"""Minimum and maximum duration of a watch before it is interrupted."""

END_TIMEOUT_S: Final = 15.0
"""How long a watcher may take to receive all events after the run."""

POLL_S: Final = 0.05


class WatchWorkload(KvWorkload):
    """Clients change one or two keys at a time; eight watchers receive the events.

    A watcher starts at a past, current or future revision, on one key or all, with or without
    previous values and with one or both event types. After a while it is interrupted, and resumed
    at another member or replaced by another one. The last watchers wait for all events.
    """

    name = "watch"
    defaults = WorkloadOptions(keys=5, rate=200.0)

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._end_at: float | None = None

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_watches, check_replay, check_convergence)

    async def step(self, process: KvProcess) -> None:
        rng = process.rng
        keys = [f"{PREFIX}{number}" for number in range(self.options.keys)]
        drawn = rng.random()
        if drawn < 0.2:
            await self.final_read(process)
        elif drawn < 0.4:
            await self.delete(process, rng.choice(keys))
        else:
            count = 1 if drawn < 0.75 else 2
            await self._put(process, rng.sample(keys, min(count, len(keys))))

    async def final_read(self, process: KvProcess) -> None:
        await self.read(process, PREFIX)

    def helpers(self) -> Sequence[Helper[AsyncClient]]:
        return [self._run_watcher] * WATCHERS

    async def _put(self, process: KvProcess, keys: Sequence[str]) -> None:
        values = {key: process.unique() for key in keys}

        async def send(operation: Operation) -> None:
            puts = [Put(key, value) for key, value in values.items()]
            operation.revision = (await process.client.txn(then=puts)).header.revision

        await process.attempt("put", ",".join(keys), send, input=values)

    async def _run_watcher(self, process: KvProcess) -> None:
        """Watch, and resume or replace the watch when it is interrupted, until the end."""
        previous: Watcher | None = None
        following = 0
        while True:
            process.ensure_member()
            if previous is not None and following and process.rng.random() < RESUME:
                watcher = attrs.evolve(
                    previous, node=process.member, start=following, resumes=previous.id, notices=[]
                )
            else:
                watcher = self._draw_watcher(process)
            is_end, following = await self._watch(process, watcher)
            if is_end:
                return
            previous = watcher
            process.switch_member()
            await self.wait_until(asyncio.get_running_loop().time() + POLL_S)

    def _draw_watcher(self, process: KvProcess) -> Watcher:
        rng = process.rng
        first = self._base_revision + 1
        current = max(self.watched, first)
        past = max(first, current - rng.randint(0, PAST_MAX))
        future = current + rng.randint(1, AHEAD_MAX)
        start = rng.choice((0, first, past, current + 1, future))
        one_key = rng.random() < 0.3
        key = f"{PREFIX}{rng.randrange(self.options.keys)}" if one_key else PREFIX
        skip = rng.choice([(), (), (), ("put",), ("delete",)])
        return Watcher(
            0, process.member, key, not one_key, start, prev_kv=rng.random() < 0.5, skip=skip
        )

    async def _watch(self, process: KvProcess, watcher: Watcher) -> tuple[bool, int]:
        """Run one watch until it is interrupted or the run ends.

        Returns:
            Whether the run has ended, and the revision to resume from, 0 if it is compacted.
        """
        recorder = self.setting.recorder
        recorder.watcher(watcher)
        watch = process.client.watch(
            watcher.key,
            prefix=watcher.prefix,
            start_revision=watcher.start,
            prev_kv=watcher.prev_kv,
            progress_notify=True,
            skip=[EventType[kind.upper()] for kind in watcher.skip],
            reconnect_timeout_s=process.timeout_s,
        )
        reading = asyncio.create_task(self._record(watch, watcher))
        end: int | None = None
        try:
            end = await self._wait(process.rng, watch, watcher, reading)
        finally:
            reading.cancel()
            await watch.close()
            ended = (await asyncio.gather(reading, return_exceptions=True))[0]
        if isinstance(ended, Compacted):
            notice = Notice(0, "canceled", 0, compact_revision=ended.compact_revision)
            recorder.notice(watcher, notice)
            return end is not None, 0
        if isinstance(ended, Exception) and not isinstance(ended, EtcdError):
            raise ended
        recorder.notice(watcher, Notice(0, "left", end or 0))
        return end is not None, watch.next_revision or watcher.start

    async def _wait(
        self, rng: Random, watch: Watch, watcher: Watcher, reading: asyncio.Task[None]
    ) -> int | None:
        """Wait until the watch is interrupted or fails, or has all events at the end of the run.

        Returns the revision of its last event at the end of the run, else None.
        """
        loop = asyncio.get_running_loop()
        interrupt_at = loop.time() + rng.uniform(*DURATION_S)
        while not self.stopping.is_set():
            if reading.done() or loop.time() > interrupt_at:
                return None
            if rng.random() < PROGRESS:
                await _request_progress(watch)
            await asyncio.wait({reading}, timeout=POLL_S)
        if self._end_at is None:
            self._end_at = loop.time() + END_TIMEOUT_S
        while (end := self._last_revision(watcher)) >= watch.next_revision:
            if loop.time() > self._end_at:
                break
            if reading.done():
                return None
            await asyncio.wait({reading}, timeout=POLL_S)
        return end

    def _last_revision(self, watcher: Watcher) -> int:
        matching = (e.revision for e in self._reference if watcher.matches(e.key, e.value))
        return max(matching, default=0)

    async def _record(self, watch: Watch, watcher: Watcher) -> None:
        async for message in watch.messages():
            self.setting.recorder.notice(watcher, self._notice(message))

    def _notice(self, message: pb.WatchResponse) -> Notice:
        events = tuple(self._seen_event(Event.of(event)) for event in message.events)
        kind = "created" if message.created else "events" if events else "progress"
        return Notice(0, kind, message.header.revision, events)

    def _seen_event(self, event: Event) -> SeenEvent:
        kv = event.kv
        deleted = event.type is EventType.DELETE
        before = event.prev_kv
        return SeenEvent(
            kv.key.decode(),
            None if deleted else self.decode(kv.value),
            kv.mod_revision,
            0 if deleted else kv.create_revision,
            0 if deleted else kv.version,
            (self.decode(before.value), before.mod_revision) if before else None,
        )


async def _request_progress(watch: Watch) -> None:
    """Request a progress notification, unless the stream is just breaking."""
    try:
        await watch.request_progress()
    except asyncio.InvalidStateError, grpc.aio.UsageError, grpc.aio.AioRpcError:
        return
    except asyncio.CancelledError:  # gRPC raises this for a cancelled call
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
