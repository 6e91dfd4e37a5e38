"""The part of a method machine's adapter that stores, restores and hashes its state."""

from __future__ import annotations

import contextvars
import functools
import inspect
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from consensus.errors import SnapshotFailed
from consensus.machines.adapter import Adapter, ReplaceState
from consensus.machines.codec import (
    JsonSnapshot,
    Level,
    NeedsUpgrade,
    ValueCodec,
    check_sample,
    hash_steps,
    read_steps,
    snapshot_error,
)
from consensus.machines.outside import OutsideVariables
from consensus.machines.running import RunningCall, direct_clock_ms
from consensus.machines.signatures import MARK, MethodTable
from consensus.machines.state import isolate_class_attributes, lost_slots, renamed_attributes
from consensus.runtime.logs import get_logger
from consensus.statemachine import (
    BytesSnapshot,
    Hashes,
    NodeContext,
    StateSnapshot,
    Step,
    Steps,
    T,
    digest_steps,
    freeze,
)
from consensus.types import Position

log = get_logger("consensus.methods")

_STATE_HOOKS: Final = ("dump_state", "load_state", "snapshot", "restore")


@functools.lru_cache(maxsize=4096)
def _owner(kind: type, name: str) -> type:
    """Return the class whose method ``name`` implements the interface for ``kind``.

    Commands, queries, attributes and methods with other parameters only share the name.
    """
    *owners, first = [base for base in kind.__mro__ if name in vars(base)]
    base = next(each for each in (*owners, first) if _is_framework(each))
    count = len(inspect.signature(getattr(base, name)).parameters)
    for owner in owners:
        function = getattr(owner, name, None)
        if inspect.isroutine(function) and not hasattr(function, MARK):
            is_bound = isinstance(vars(owner)[name], staticmethod | classmethod)
            try:
                inspect.signature(function).bind(*range(count - is_bound))
            except (TypeError, ValueError):
                continue
            return owner
    return first


def _is_framework(kind: type) -> bool:
    return kind.__module__.startswith(("consensus.machines.", "consensus.statemachine"))


class _WatchedSnapshot(StateSnapshot):
    """Passes the error of another snapshot to ``failed`` before it is raised."""

    def __init__(self, snapshot: StateSnapshot, failed: Callable[[Exception], None]) -> None:
        self._snapshot = snapshot
        self._failed = failed

    def freeze_steps(self) -> Iterator[Step]:
        return self._snapshot.freeze_steps()

    def chunks(self) -> Iterator[bytes]:
        try:
            yield from self._snapshot.chunks()
        except Exception as error:
            self._failed(error)
            raise

    def release(self) -> None:
        self._snapshot.release()


class StateAdapter(Adapter):
    """Finds a method machine's own implementations, and supplies the defaults for its state.

    Args:
        machine: the machine.
        create: creates another machine with the same arguments.
    """

    def __init__(self, machine: Any, create: Callable[[], Any]) -> None:
        super().__init__(machine)
        self.create = create
        self.table: MethodTable = type(machine)._methods
        self._unfrozen: list[JsonSnapshot] = []
        """Snapshots that still refer to the current state."""
        self._is_trial = False
        self._snapshot_has_failed = False
        self._outside: OutsideVariables | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Let a copy of the machine belong to no node."""
        return type(self), (self.machine, self.create)

    def for_copy(self, machine: Any) -> Adapter:
        adapter = type(self)(machine, self.create)
        object.__setattr__(machine, "_raftyard_adapter", adapter)
        return adapter

    def hook(self, name: str) -> Any:
        kind: type = type(self.machine)
        return vars(_owner(kind, name))[name].__get__(self.machine, kind)

    def overrides(self, *names: str) -> bool:
        kind: type = type(self.machine)
        return any(not _is_framework(_owner(kind, name)) for name in names)

    def attach(self, context: NodeContext) -> None:
        if self.context is None:
            isolate_class_attributes(self.machine)
        super().attach(context)
        if not self.is_durable:
            commands = [each.name for each in self.table if each.mark.kind == "command"]
            hooks = list(filter(self.overrides, _STATE_HOOKS))
            self._outside = OutsideVariables(self.machine, commands, hooks)

    def check_outside_variables(self) -> None:
        """Warn about changed variables that commands use, and that a snapshot does not contain."""
        machine = type(self.machine).__name__
        for variable in self._outside.newly_changed() if self._outside else ():
            if variable.place == "class" and self.context:
                self.needs_log = True
                self.context.report(
                    f"class attribute {variable.name}",
                    f"{variable.label} has changed, but this class attribute is not stored, so the "
                    "next snapshot loses the change. Create it in __init__ and use it through self",
                )
            elif variable.place == "instance":
                log.warning(
                    f"{variable.label} has changed, but the methods that store the state do not "
                    "use it, so a restart loses the change. Unless it is a cache, store it"
                )
            else:
                log.warning(
                    f"{variable.label} has changed, and commands of {machine} use it. It is "
                    "neither replicated nor stored, so a restart loses the change. Unless it is a "
                    "cache, make it an attribute of the machine"
                )

    def clock_ms(self) -> int:
        return self.context.clock_ms() if self.context else direct_clock_ms()

    def freeze_snapshots(self) -> None:
        """Finish all snapshots, because the state is about to change."""
        while self._unfrozen:
            self._unfrozen.pop().freeze()

    def change_state(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function that may change the state and call commands directly."""
        self.freeze_snapshots()
        running = RunningCall(self.machine, self.clock_ms, may_change=True)
        return contextvars.Context().run(running.run, function, *args)

    def level(self) -> Level:
        """Return the format of values that all members can read."""
        if self.context is None or self._is_trial or self.context.upgraded():
            return Level.TAGGED_2
        return Level.TAGGED_1 if self.context.supports_tags() else Level.PLAIN

    def _state_codec(self) -> ValueCodec:
        if self.overrides("restore"):
            return self.table.compatible_codec
        return self.table.lenient_codec if self.overrides("load_state") else self.table.codec

    def snapshot(self) -> StateSnapshot:
        if self.context is None or self._is_trial or self.is_durable:
            return super().snapshot()
        self.check_outside_variables()
        try:
            return _WatchedSnapshot(super().snapshot(), self._snapshot_failed)
        except Exception as error:
            self._snapshot_failed(error)
            raise

    def _snapshot_failed(self, error: Exception) -> None:
        if not isinstance(error.__cause__ or error, NeedsUpgrade):
            self._snapshot_has_failed = True
            self.report_unstorable(str(self._as_snapshot_error(error)))

    def _as_snapshot_error(self, error: Exception) -> Exception:
        if isinstance(error, SnapshotFailed):
            return error
        return snapshot_error(type(self.machine).__name__, error)

    def report_unstorable(self, reason: str) -> None:
        """Called if a snapshot has failed."""

    def json_snapshot(self, *, share: bool = True) -> StateSnapshot:
        """Do the work of ``MethodMachine.snapshot``."""
        codec = self._state_codec().at_level(self.level())
        share = share and not self.overrides("restore")
        snapshot = JsonSnapshot(
            type(self.machine).__name__,
            self.hook("dump_state")(),
            codec,
            attributes=not self.overrides("dump_state"),
            share=share and (codec.exact or codec.level > Level.TAGGED_1),
        )
        steps = snapshot.freeze_steps()
        while snapshot.is_small:
            if next(steps, steps) is steps:  # there is no further step
                return BytesSnapshot(b"".join(snapshot.checked_chunks()))
        self._unfrozen = [*(other for other in self._unfrozen if not other.is_frozen), snapshot]
        return snapshot

    def _trial_snapshot(self) -> StateSnapshot:
        self._is_trial = True
        try:
            return self.snapshot()
        finally:
            self._is_trial = False

    def check_state(self) -> None:
        if self.overrides("snapshot"):
            super().check_state()
        else:
            attributes = not self.overrides("dump_state")
            check_sample(self.hook("dump_state")(), self._state_codec(), attributes=attributes)

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        if self.overrides("restore", "restore_steps"):
            return super().prepare_restore(chunks, position)
        return self.read_state(chunks)

    def read_state(self, chunks: Iterable[bytes]) -> Steps[ReplaceState]:
        """Do the work of ``prepare_restore`` for a snapshot of ``json_snapshot``."""
        state = yield from read_steps(chunks, self.table.codec)
        return lambda: self.load(state)

    def load(self, state: Any) -> None:
        """Replace the state with a decoded snapshot."""
        if self.context and not self.overrides("dump_state", "load_state"):
            lost = ", ".join(lost_slots(self.machine, state))
            problem = (
                f"the snapshot of {type(self.machine).__name__} lacks {lost}, which now have their "
                "initial values. Unless these attributes are new, their data are lost: releases "
                "before 0.2.0 did not store attributes in slots"
            )
            self.context.report("lost slots", problem if lost else "")
            unused, new = map(", ".join, renamed_attributes(self.machine, state))
            problem = (
                f"the snapshot of {type(self.machine).__name__} has {unused}, which the class does "
                f"not use, and lacks {new}, which now have their initial values. If an attribute "
                "was renamed, move its data in load_state"
            )
            self.context.report("renamed attributes", problem if unused and new else "")
        types = {name: type(value) for name, value in vars(self.machine).items()}
        self.change_state(self.hook("load_state"), state)
        if self._outside is not None:
            self._outside.accept_changes()
        if self.context and self.overrides("load_state"):
            for name, value in vars(self.machine).items():
                kind = type(value)
                if kind in (dict, list) and kind in types.get(name, kind).__mro__[1:]:
                    self.context.report(
                        f"type of {name}",
                        f"{type(self.machine).__name__}.{name} is a {kind.__name__} after a "
                        f"restore: load_state must convert it to a {types[name].__name__}",
                    )

    def attribute_hashes(self) -> Steps[Hashes]:
        """Do the work of ``MethodMachine.hash_steps``."""
        self.check_outside_variables()
        if self._snapshot_has_failed:  # hashes need less of a state than a snapshot does
            try:
                yield from digest_steps(self._trial_snapshot())
            except Exception as error:
                raise self._as_snapshot_error(error) from None
            self._snapshot_has_failed = False
        if self.overrides("state_hash"):
            return {"": self.state_hash()}
        if self.overrides("snapshot"):
            return (yield from freeze(self._trial_snapshot()))
        state, attributes = self.hook("dump_state")(), not self.overrides("dump_state")
        return (yield from hash_steps(state, self._state_codec(), attributes=attributes))
