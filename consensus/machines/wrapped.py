"""Rejects a ``MethodMachine`` inside a plain machine, or keeps it at one release's rules.

Members agree on the results of a ``MethodMachine`` because their log says when a new release of
Raftyard takes effect. The log of a plain ``StateMachine`` has only that machine's own bytes. A
``MethodMachine`` inside it therefore followed the rules of whichever release was running, and an
upgrade changed the results of commands that were already logged. Such a machine is now rejected.

A group that already has one must keep the rules under which its callers got their results. Nothing
in a plain machine's directory says which release wrote it: the files of 0.8 and 0.12 are the same.
Any guess would change somebody's data, so the program declares the release, as ``wrapped_release``
in the class of the plain machine. A record in the directory would not do, because a member that
joins or is restored has no such record, and must apply the log like the others.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from consensus.errors import ConfigError
from consensus.runtime.concurrency.steps import stepped_by
from consensus.runtime.releases import RELEASE_0_3, RELEASE_0_12, Release, parse_release
from consensus.statemachine import StateMachine, Steps, T

_RELEASE: Final[ContextVar[Release | None]] = ContextVar("release of the wrapper", default=None)
_CONTAINERS: Final = (StateMachine, dict, list, tuple, set, frozenset)
_SEARCHED_MAX: Final = 10_000


def is_plain(machine: StateMachine) -> bool:
    """Return whether a machine neither is a method machine nor announces one inside it."""
    has_own_attach = type(machine)._raftyard_attach is not StateMachine._raftyard_attach
    return not (has_own_attach or hasattr(machine, "_raftyard_adapter"))


def reject_wrapped(machine: StateMachine) -> None:
    """Raise ``ConfigError`` for a plain machine with a method machine and no ``wrapped_release``.

    The search follows attributes and built-in collections. It cannot find a machine that a command
    creates later; see ``wrapped_release`` for the rules that such a machine gets.
    """
    if not is_plain(machine) or hasattr(type(machine), "wrapped_release"):
        return
    found: list[object] = [machine]
    for each in found:  # the list grows, and its limit also ends a cycle
        if issubclass(type(each), StateMachine) and hasattr(each, "_raftyard_adapter"):
            outer, inner = type(machine).__name__, type(each).__name__
            raise ConfigError(
                f"the plain state machine {outer} contains the MethodMachine {inner}, whose "
                f"results would change with Raftyard's release. Replicate {inner} directly. Only "
                "if the group already has data, name the release that last ran it in the class "
                f'{outer}, as in wrapped_release = "0.12"'
            )
        if issubclass(type(each), _CONTAINERS):
            found += gc.get_referents(each)[: _SEARCHED_MAX - len(found)]


def wrapped_release(machine: StateMachine) -> Release:
    """Return the release whose rules apply to the method machines inside a plain machine.

    Without a declaration it is 0.12, the last release that accepted them. So no later release
    changes the results of a machine that ``reject_wrapped`` has missed.

    Raises:
        ConfigError: the declaration is not one of those releases.
    """
    declared = getattr(type(machine), "wrapped_release", None)
    if declared is None:
        return RELEASE_0_12
    is_release = isinstance(declared, str) and re.fullmatch(r"0\.\d+(\.\d+)?", declared)
    if not is_release or parse_release(declared) > RELEASE_0_12:
        raise ConfigError(
            f"{type(machine).__name__}.wrapped_release is {declared!r}. Set it to the Raftyard "
            'release that last ran the group, as a string from "0.1" to "0.12"'
        )
    return max(parse_release(declared), RELEASE_0_3)


def call_as_wrapper(release: Release, function: Callable[..., T], *args: Any) -> T:
    """Call a plain machine. The method machines that it uses then keep the rules of ``release``."""
    token = _RELEASE.set(release)
    try:
        return function(*args)
    finally:
        _RELEASE.reset(token)


def wrapper_steps(release: Release, steps: Steps[T]) -> Steps[T]:
    """Run each step with ``call_as_wrapper``, which does not affect the work between the steps."""
    return stepped_by(partial(call_as_wrapper, release, steps.__next__), steps)


def follow_wrapper(adapter: Any) -> None:
    """Give the adapter of a method machine the rules of the plain machine that is calling it."""
    if (release := _RELEASE.get()) and adapter.context is None:
        adapter.time.release = release
