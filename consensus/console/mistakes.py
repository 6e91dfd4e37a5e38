"""Names the queries that change the state, in a member of ``raftyard dev``.

Unlike the checking mode, it runs each call once and changes no result, so every program behaves as
under ``raftyard serve``. Its work is limited, and it only logs warnings.
"""

from __future__ import annotations

import contextlib
import dis
import inspect
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.group.checks.checking import differing_parts
from consensus.group.checks.hashing import complete_steps
from consensus.machines.calls.signatures import Method
from consensus.machines.method_adapter import MethodAdapter
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps

log = get_logger("consensus.methods")

HASH_CPU_S_MAX: Final = 0.05
"""A state whose hash takes longer is too large."""
HASHING_SHARE: Final = 0.1
HASHING_CREDIT_S_MAX: Final = 0.25
"""Hashes take that share of the time, and can save up so much. Other calls are not compared."""

_Hashes = Mapping[str, bytes] | None


class MistakeFinder:
    """Runs the queries of one attached machine. Its member never runs two of them at once."""

    def __init__(self, adapter: MethodAdapter) -> None:
        self._adapter = adapter
        self._kind = type(adapter.machine)
        self._can_hash = not adapter.is_durable
        self._credit_s = HASHING_CREDIT_S_MAX
        self._credited_at_s = time.monotonic()
        self._told: set[tuple[str, str]] = set()
        if self._can_hash:
            adapter.observer.run_query = self._run_query

    def _run_query(self, method: Method, run: Callable[[], Any]) -> Any:
        before = self._hashes_before()
        try:
            return run()
        finally:
            if names := self._changed_since(before):
                change = f"changed {names} at {_place(method, names)}"
                self._tell(method, f"is a query, but {change}; make that change in a command")

    def _tell(self, method: Method, mistake: str) -> None:
        if (method.name, mistake) not in self._told:
            self._told.add((method.name, mistake))
            log.warning(f"{self._kind.__name__}.{method.name} {mistake}")

    def _changed_since(self, before: _Hashes) -> str:
        return "" if before is None else differing_parts(before, self._hashes())

    def _hashes_before(self) -> _Hashes:
        now_s = time.monotonic()
        earned_s = (now_s - self._credited_at_s) * HASHING_SHARE
        self._credit_s = min(self._credit_s + earned_s, HASHING_CREDIT_S_MAX)
        self._credited_at_s = now_s
        return self._hashes() if self._can_hash and self._credit_s > 0 else None

    def _hashes(self) -> _Hashes:
        """Return the hashes of the state; None if it is too large, or cannot be stored."""
        began_s = time.thread_time()
        try:
            with contextlib.closing(self._hash_steps()) as steps:
                while next(steps) is None and time.thread_time() < began_s + HASH_CPU_S_MAX:
                    pass
        except StopIteration as end:
            return dict(end.value)
        except Exception:  # the member reports such a state
            return None
        finally:
            self._credit_s -= time.thread_time() - began_s
        self._can_hash = False
        log.warning(
            f"the state of {self._kind.__name__} is too large to compare after each call, so a "
            "query that changes it is no longer named"
        )
        return None

    def _hash_steps(self) -> Steps[Mapping[str, bytes]]:
        return (yield from complete_steps((yield from self._adapter.hash_steps())))


def _place(method: Method, names: str) -> str:
    """Return "file:line" where a method assigns one of these attributes, or else first uses one."""
    code = inspect.unwrap(method.body).__code__
    attributes = names.split(", ")
    uses = [
        (each.opname != "STORE_ATTR", each.positions.lineno)
        for each in dis.get_instructions(code)
        if each.opname.endswith("_ATTR") and each.argval in attributes and each.positions
    ]
    _, line = min(uses, default=(False, code.co_firstlineno))
    return f"{code.co_filename}:{line}"
