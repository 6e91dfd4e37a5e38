"""A replicated scheduler that assigns tasks to workers.

States of a task: pending; assigned to a worker; running, after the worker has claimed it; done or
failed. If a worker sends neither heartbeats nor claims for its time to live, its tasks become
pending again. Only the worker and attempt that run a task can finish it.
"""

from __future__ import annotations

import heapq
import json
from bisect import bisect_left, insort
from typing import Any, Final

import attrs

from consensus import Refused, command, context, query
from consensus.machines.signatures.encoding import call_endings
from statemachines.checks import check_integer, check_text, check_ttl_ms, check_value
from statemachines.rows import Rows
from statemachines.timed import Key, TimedMachine

TASKS_MAX: Final = 10_000
"""Unfinished tasks."""

FINISHED_MAX: Final = 1_000
"""Finished tasks that are kept with their results."""

WORKERS_MAX: Final = 1_000
"""Workers of one scheduler."""

CAPACITY_MAX: Final = 1_000
"""Tasks of one worker."""

ATTEMPTS_MAX: Final = 100
"""Highest limit for the attempts of a task."""

VALUE_BYTES_MAX: Final = 16 * 1024
"""Largest payload or result, in bytes of JSON."""


@attrs.frozen(slots=True)
class Worker:
    """A worker; ``capacity`` is its number of concurrent tasks."""

    capacity: int
    ttl_ms: int
    expires_ms: int


@attrs.frozen(slots=True)
class Task:
    """A task; pending tasks are ordered by ``number``."""

    number: int
    payload: str
    attempts_max: int
    state: str = "pending"
    worker: str = ""
    attempt: int = 0
    result: str = "null"


class Scheduler(TimedMachine):
    """A scheduler that assigns tasks to workers.

    ::

        scheduler = replica.replicate(Scheduler())
        with replica:
            worker = str(uuid.uuid4())  # a new name in each process
            scheduler.join(worker, capacity=2, ttl_ms=10_000)
            scheduler.submit(task="thumbnails", payload={"album": 7})
            for work in scheduler.claim(worker):  # also a heartbeat
                scheduler.complete(worker, work["task"], work["attempt"], result="ok")

    Guarantees: the oldest pending task is assigned to the worker with the most free capacity. A
    task has at most one worker and finishes once. It may be started more than once if a worker is
    slow or crashes, so its effects should be idempotent or check the attempt number.

    A failed attempt is retried without a pause, and only the last 1,000 finished tasks are kept,
    whether they are done or have failed. For work that must outlast an outage, use a ``Queue``.
    """

    _raftyard_renewals = call_endings("heartbeat", "claim", "complete", "fail")
    _raftyard_releases = call_endings("leave")

    def reset(self) -> None:
        super().reset()
        self._workers: dict[str, Worker] = {}
        self._tasks: dict[str, Task] = {}
        self._pending: list[tuple[int, str]] = []
        self._of_worker: dict[str, list[tuple[int, str]]] = {}
        self._finished: list[str] = []
        self._last_number = 0

    # -- workers ------------------------------------------------------------------------------

    @command
    def join(self, worker: str, capacity: int, ttl_ms: int) -> dict[str, int]:
        """Add a worker, or change its ``capacity`` or ``ttl_ms``.

        Give each process a new name, such as a UUID. A restarted process that joins under its old
        name keeps its running tasks, and is never told about them.

        Returns:
            A dictionary with ``expires_ms``, the time at which the worker is removed unless it
            sends a heartbeat.
        """
        check_text("worker", worker)
        check_integer("capacity", capacity, 1, CAPACITY_MAX)
        check_ttl_ms("ttl_ms", ttl_ms)
        if worker not in self._workers and len(self._workers) >= WORKERS_MAX:
            raise Refused(f"there are {WORKERS_MAX} workers already")
        self._set_worker(worker, Worker(capacity, ttl_ms, self.entry.clock_ms + ttl_ms))
        self._of_worker.setdefault(worker, [])
        self._assign()
        return {"expires_ms": context.epoch_ms(self._workers[worker].expires_ms)}

    @command
    def heartbeat(self, worker: str) -> dict[str, int]:
        """Renew a worker's TTL, and return ``expires_ms`` and its number of ``assigned`` tasks."""
        self._renew(worker)
        assigned = sum(self._tasks[name].state == "assigned" for _, name in self._of_worker[worker])
        return {
            "expires_ms": context.epoch_ms(self._workers[worker].expires_ms),
            "assigned": assigned,
        }

    @command
    def leave(self, worker: str) -> dict[str, int]:
        """Remove a worker; returns how many of its tasks were ``returned`` to the queue."""
        if check_text("worker", worker) not in self._workers:
            raise Refused(f"there is no worker {worker!r}; it may have been lost")
        self.deadlines.cancel((worker,))
        return {"returned": self._remove_worker(worker)}

    @command
    def claim(self, worker: str) -> list[dict[str, Any]]:
        """Start all tasks that are assigned to ``worker``. This also counts as a heartbeat.

        Returns:
            A dictionary with ``task``, ``payload`` and ``attempt`` for each task, oldest first.
        """
        self._renew(worker)
        started = []
        for _, name in self._of_worker[worker]:
            task = self._tasks[name]
            if task.state == "assigned":
                task = attrs.evolve(task, state="running", attempt=task.attempt + 1)
                self._tasks[name] = task
                payload = json.loads(task.payload)
                started.append({"task": name, "payload": payload, "attempt": task.attempt})
        return started

    @command
    def complete(self, worker: str, task: str, attempt: int, result: Any = None) -> dict[str, Any]:
        """Mark a task as finished.

        Raises ``Refused`` unless this worker is currently running this attempt.
        """
        text = check_value("result", result, VALUE_BYTES_MAX)
        running = self._running(worker, task, attempt)
        self._unassign(running, task)
        self._record(running, task, "done", text)
        self._assign()
        return {"task": task, "state": "done"}

    @command
    def fail(self, worker: str, task: str, attempt: int, reason: Any = None) -> dict[str, Any]:
        """Report that an attempt failed.

        The task is retried until it has been started ``attempts_max`` times.

        Returns:
            A dictionary whose ``state`` is "pending" or "assigned" if the task will be retried, and
            otherwise "failed".
        """
        text = check_value("reason", reason, VALUE_BYTES_MAX)
        running = self._running(worker, task, attempt)
        self._unassign(running, task)
        self._retry(attrs.evolve(running, result=text), task)
        self._assign()
        return {"task": task, "state": self._tasks[task].state}

    # -- users --------------------------------------------------------------------------------

    @command
    def submit(self, task: str, payload: Any = None, attempts_max: int = 3) -> dict[str, Any]:
        """Add a task and return its status. Submitting it again only returns the status.

        Args:
            task: a unique name for the task.
            payload: a JSON value that is passed to the worker.
            attempts_max: how many times the task may be started, up to ``ATTEMPTS_MAX``.
        """
        check_text("task", task)
        text = check_value("payload", payload, VALUE_BYTES_MAX)
        check_integer("attempts_max", attempts_max, 1, ATTEMPTS_MAX)
        known = self._tasks.get(task)
        if known is not None:
            if (known.payload, known.attempts_max) != (text, attempts_max):
                raise Refused(f"task {task!r} exists with other content; choose another name")
            return self._describe(task)
        if len(self._tasks) - len(self._finished) >= TASKS_MAX:
            raise Refused(f"{TASKS_MAX} tasks wait or run already; try again later")
        self._last_number += 1
        self._tasks[task] = Task(self._last_number, text, attempts_max)
        self._pending.append((self._last_number, task))
        self._assign()
        return self._describe(task)

    @command
    def cancel(self, task: str) -> dict[str, Any]:
        """Remove a task; returns its last ``state``, or None if it is unknown."""
        known = self._tasks.get(check_text("task", task))
        if known is None:
            return {"state": None}
        if known.worker:
            self._unassign(known, task)
        elif known.state == "pending":
            del self._pending[bisect_left(self._pending, (known.number, task))]
        else:
            self._finished.remove(task)
        del self._tasks[task]
        self._assign()
        return {"state": known.state}

    @query
    def status(self, task: str) -> dict[str, Any] | None:
        """Return the status of a task, or None if the task is unknown.

        The result contains ``task``, ``state``, ``worker``, ``attempt`` and ``result``.
        """
        return self._describe(task) if check_text("task", task) in self._tasks else None

    @query
    def workers(self) -> list[dict[str, Any]]:
        """Return the name, ``capacity`` and ``tasks`` of each worker, sorted by name."""
        return [
            {
                "worker": name,
                "capacity": worker.capacity,
                "tasks": [task for _, task in self._of_worker[name]],
            }
            for name, worker in sorted(self._workers.items())
        ]

    @query
    def totals(self) -> dict[str, int]:
        """Return the number of tasks in each state."""
        totals = dict.fromkeys(("pending", "assigned", "running", "done", "failed"), 0)
        for task in self._tasks.values():
            totals[task.state] += 1
        return totals

    def lapse(self, key: Key, now_ms: int) -> None:
        self._remove_worker(key[0])

    def _raftyard_postpone(self, by_ms: int) -> None:
        for name, worker in self._workers.items():
            self._set_worker(name, attrs.evolve(worker, expires_ms=worker.expires_ms + by_ms))

    def dump(self) -> Rows:
        head = [self._last_number, list(self._finished), dict(self._workers)]
        return Rows.of(head, self._tasks)

    def load_head(self, head: Any) -> None:
        self._last_number, self._finished, workers = head
        for name, fields in workers.items():
            self._set_worker(name, Worker(*fields))
            self._of_worker[name] = []

    def load_row(self, key: Any, row: Any) -> None:
        task = Task(*row)
        self._tasks[key] = task
        if task.worker:
            insort(self._of_worker[task.worker], (task.number, key))
        elif task.state == "pending":
            insort(self._pending, (task.number, key))

    def _assign(self) -> None:
        """Assign the oldest tasks to the workers with most free capacity, then by name."""
        if not self._pending:
            return
        room = [
            (len(self._of_worker[name]) - worker.capacity, name)
            for name, worker in self._workers.items()
            if len(self._of_worker[name]) < worker.capacity
        ]
        heapq.heapify(room)
        placed = 0
        while room and placed < len(self._pending):
            taken, worker = heapq.heappop(room)
            number, name = self._pending[placed]
            placed += 1
            self._tasks[name] = attrs.evolve(self._tasks[name], state="assigned", worker=worker)
            insort(self._of_worker[worker], (number, name))
            if taken + 1 < 0:
                heapq.heappush(room, (taken + 1, worker))
        del self._pending[:placed]

    def _remove_worker(self, worker: str) -> int:
        """Remove a worker and repeat its tasks; return how many it had."""
        del self._workers[worker]
        held = self._of_worker.pop(worker)
        for _, name in held:
            self._retry(self._tasks[name], name)
        self._assign()
        return len(held)

    def _retry(self, task: Task, name: str) -> None:
        if task.attempt >= task.attempts_max:
            self._record(task, name, "failed", task.result)
        else:
            self._tasks[name] = attrs.evolve(task, state="pending", worker="")
            insort(self._pending, (task.number, name))

    def _record(self, task: Task, name: str, state: str, result: str) -> None:
        self._tasks[name] = attrs.evolve(task, state=state, worker="", result=result)
        self._finished.append(name)
        if len(self._finished) > FINISHED_MAX:
            del self._tasks[self._finished.pop(0)]

    def _unassign(self, task: Task, name: str) -> None:
        held = self._of_worker[task.worker]
        del held[bisect_left(held, (task.number, name))]

    def _running(self, worker: Any, name: Any, attempt: Any) -> Task:
        check_text("worker", worker)
        check_text("task", name)
        check_integer("attempt", attempt, 1, ATTEMPTS_MAX)
        task = self._tasks.get(name)
        if task is None:
            raise Refused(f"there is no task {name!r}")
        if (task.state, task.worker, task.attempt) != ("running", worker, attempt):
            raise Refused(
                f"attempt {attempt} of task {name!r} on {worker!r} does not run: "
                f"the task is {task.state}, attempt {task.attempt}, on {task.worker or 'no worker'}"
            )
        return task

    def _renew(self, name: Any) -> None:
        worker = self._workers.get(check_text("worker", name))
        if worker is None:
            raise Refused(f"there is no worker {name!r}; it may have been lost: join again")
        expires_ms = self.entry.clock_ms + worker.ttl_ms
        self._set_worker(name, attrs.evolve(worker, expires_ms=expires_ms))

    def _set_worker(self, name: str, worker: Worker) -> None:
        self._workers[name] = worker
        self.deadlines.set((name,), worker.expires_ms)

    def _describe(self, name: str) -> dict[str, Any]:
        task = self._tasks[name]
        return {
            "task": name,
            "state": task.state,
            "worker": task.worker or None,
            "attempt": task.attempt,
            "result": json.loads(task.result),
        }
