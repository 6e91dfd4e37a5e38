"""Whether a node runs, and why it has ended."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from consensus.engine import Engine
from consensus.errors import (
    ConsensusError,
    DataDamaged,
    Halted,
    Removed,
    Stopped,
    StorageError,
    Unsupported,
)
from consensus.problems import Code, advised, cause_of
from consensus.runtime.logerrors import loggable_summary, without_program_messages
from consensus.runtime.logs import get_logger

log = get_logger("consensus.node.node")


class RunState:
    """A node runs from startup until the application stops it, or until it halts by itself.

    It cannot be started again. Only the first reason for a halt is kept.

    Args:
        engine: records that the machine's state is damaged.
        on_halt: fails the node's pending calls.
    """

    def __init__(self, engine: Engine, on_halt: Callable[[], None]) -> None:
        self._engine = engine
        self._on_halt = on_halt
        self.is_running = False
        self.is_stopped = False
        self.is_removed = False
        self.wants_restart = False
        self.halt_reason = ""
        self.halt_cause = ""
        """The reason without its advice for the operator of a member."""
        self.logged_halt_reason = ""
        self.halted = asyncio.Event()

    def error(self) -> ConsensusError:
        """Return the error to raise in a caller while the node is not running."""
        if self.halt_reason:
            return (Removed if self.is_removed else Halted)(self.halt_reason)
        if self.is_stopped:
            return Stopped("the node was stopped")
        return ConsensusError("the node was not started: use `async with`, or await start()")

    def halt(self, reason: str, logged_reason: str = "") -> None:
        """Halt the node. ``logged_reason`` replaces a reason with user data in the log."""
        if self.halt_reason:
            return
        self.halt_reason = str(reason)
        self.halt_cause = cause_of(reason)
        self.is_running = False
        self.logged_halt_reason = logged_reason or reason
        log.error("node halted", reason=str(self.logged_halt_reason))
        self._on_halt()
        self.halted.set()

    def halt_after(self, error: BaseException, template: str, remedy: str = "") -> None:
        """Halt because of an error of the machine, which replaces the ``{}`` in ``template``.

        The error's message may quote user data. So the log has only its ``loggable_summary``,
        unless it is an error of this library.
        """
        log.error("the state machine failed", exc_info=error)
        kind = type(error).__name__
        is_own = isinstance(error, ConsensusError)
        logged = f"{kind}: {without_program_messages(error)}" if is_own else loggable_summary(error)

        def reason(detail: str) -> str:
            cause = template.format(detail)
            return advised(Code.MEMBER_HALTED, cause, remedy=remedy) if remedy else cause

        self.halt(reason(f"{kind}: {error}"), reason(logged))

    def rebuild(self, reason: str) -> None:
        """Halt because the machine's data are damaged, and let the next start replace them."""
        if self.halt_reason:
            return
        try:
            self._engine.distrust(reason)
        except (Unsupported, StorageError) as error:
            self.halt(f"{reason} {error}")
            return
        self.wants_restart = True
        self.halt(f"{reason} At the next start it is rebuilt from the other members")

    def task_failed(self, error: Exception) -> None:
        """Halt because a background task has raised ``error``."""
        if isinstance(error, DataDamaged):
            self.rebuild(str(error))
            return
        log.error("a task of the node failed", exc_info=error)
        template = "a task of the node failed: {}"
        if isinstance(error, OSError | StorageError):
            template += ". Check the disk of the data directory, and start the member again"
        detail = f"{type(error).__name__}: {error}"
        self.halt(template.format(detail), template.format(loggable_summary(error)))
