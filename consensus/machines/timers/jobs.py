"""The jobs that commands push with ``context.push``, on their way to a queue.

A command cannot call the queue's ``push`` itself. The queue is another machine, which the undo of
the command does not cover. Moreover, an on-disk machine applies its commands ahead of the other
machines, in another thread, and does not run them again in a replay. So the queue would get the job
at a position that depends on the member's batches, and would lose it in a crash.

Instead, the command records the push among its changes of timers. These are undone with it, and an
on-disk machine stores them in the command's transaction. The record then becomes a timer *of the
queue*, which is due immediately and calls ``push``. The leader logs the run of that timer, and
this one entry both removes the record and adds the job, so the job is neither lost nor duplicated.

Such a timer differs from others in three ways. It waits while its queue is full. Any failure keeps
it, even a refusal. And it runs in the order of the log, because the numbers of these timers differ
between members if several machines push to one queue.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from consensus.codec.pieces import nests_deeper
from consensus.codec.plain import dumps_acyclic, loads_json
from consensus.errors import InvalidCommand, UncertainError
from consensus.machines.signatures.encoding import encode_call
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.timers.pending import CHANGE, JOB_KEY, Timer

PUSH: Final = f"{CHANGE}>"
"""Precedes the JSON list of a queue's name, the call of its ``push``, and ``Entry.clock_ms``."""
ITEM_BYTES_MAX: Final = 64 * 1024
"""Largest item, in bytes of JSON."""
ITEM_DEPTH_MAX: Final = 32

_ENCODER: Final = json.JSONEncoder(allow_nan=False, separators=(",", ":"))


class MissingQueue(UncertainError):
    """A command has pushed to ``queue``, which the program lacks. The caller gets the cause."""

    queue = ""


def is_queue(machine: object) -> bool:
    """Return whether a machine is a ``statemachines.Queue``, or its class."""
    return hasattr(machine, "_raftyard_room_for_jobs")


def push_text(
    queues: Mapping[str, MethodTable | None] | None, queue: str, item: Any, clock_ms: int
) -> str:
    """Check a push, and return the text that records it. ``queues`` is that of ``GroupTime``."""
    if not isinstance(queue, str):
        raise TypeError('pass the name of the queue, as in context.push("mails", item)')
    item = _as_json(item)
    if queues is not None and queue not in queues:
        # A queue can be added without a new label. The vote puts this failure into the log, so the
        # command does not succeed on a member that has the queue already, or in a later replay.
        missing = MissingQueue(
            f"the program has no Queue named {queue!r}. Add it on all members, with "
            f"replicate(Queue(), name={queue!r}) or MachineSet({queue}=Queue())"
        )
        missing.queue = queue
        raise missing from LookupError(*missing.args)
    if queues and (table := queues[queue]) and (method := table.get("push")):
        try:  # a subclass may have changed the signature
            call = table.prepare_arguments(method, method.name_arguments((item,), {}))
        except InvalidCommand as error:
            raise TypeError(str(error)) from None
    else:
        call = encode_call("push", {"item": item}, checked=True)
    return PUSH + dumps_acyclic([queue, call.decode(), clock_ms])


def _as_json(item: Any) -> Any:
    """Return an item as a worker will receive it, or raise if a queue would reject it."""
    try:
        text = _ENCODER.encode(item)
    except TypeError as error:
        raise TypeError(f"a job's item must be a JSON value. {error}: convert it first") from None
    if len(text) > ITEM_BYTES_MAX or nests_deeper(text.encode(), ITEM_DEPTH_MAX):
        raise ValueError(
            f"a job's item can have {ITEM_BYTES_MAX} bytes of JSON and {ITEM_DEPTH_MAX} levels. "
            "Store the data in the state, and push its key"
        )
    return loads_json(text)


def pushed_jobs(index: int, texts: Iterable[str]) -> Iterator[tuple[str, Timer]]:
    """Yield the queue and the timer for each push among the changes of the command at ``index``."""
    for count, text in enumerate((each for each in texts if each.startswith(PUSH)), 1):
        queue, call, clock_ms = loads_json(text.removeprefix(PUSH))
        yield queue, Timer(f"{JOB_KEY}{index}:{count}", call, False, clock_ms, 0, clock_ms, "")
