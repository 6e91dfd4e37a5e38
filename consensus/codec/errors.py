"""Errors of the codec. They are logged, so they quote neither values nor keys."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from consensus.errors import ConsensusError

ITEM: Final = "[*]"
"""The step from a container to one of its items in a path."""
ENDLESS: Final = "a value contains itself or nests too deep"

_PATH_STEPS_MAX: Final = 12


class InvalidValue(ConsensusError):
    """A stored or received value cannot be decoded, because its class is unknown here.

    A client gets this error when a result contains a class that a later release of the state
    machine introduced. The call itself has run.
    """


class NeedsUpgrade(TypeError):
    """A value can be stored, but some member's release could not read it."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} cannot be replicated until all members are upgraded")


def add_step(error: TypeError, step: str) -> None:
    """Record that the value of which ``error`` complains was reached through ``step``."""
    vars(error).setdefault("steps", []).insert(0, step)


@contextmanager
def at_step(step: str) -> Iterator[None]:
    """Call ``add_step`` for an error in the block."""
    try:
        yield
    except RecursionError:
        endless = TypeError(ENDLESS)
        add_step(endless, step)
        raise endless from None
    except TypeError as error:
        add_step(error, step)
        raise


def add_path(error: TypeError, *, in_state: bool) -> None:
    """Put the recorded steps into the message of ``error``."""
    steps = [step for step in vars(error).pop("steps", []) if step]
    message = str(error)
    if in_state:
        attribute = f" at {steps[0][1:]!r}" if steps and steps[0] != ITEM else ""
        message = f"in the state{attribute}, {message}"
    if len(steps) > 1:
        more = "..." if len(steps) > _PATH_STEPS_MAX else ""
        message += f" (path: {''.join(steps[:_PATH_STEPS_MAX]).lstrip('.')}{more})"
    error.args = (message,)


@contextmanager
def in_state(step: str = "") -> Iterator[None]:
    """Name the place in the state to which an error in the block refers."""
    try:
        with at_step(step):
            yield
    except TypeError as error:
        add_path(error, in_state=True)
        raise
