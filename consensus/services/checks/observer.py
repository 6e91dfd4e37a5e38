"""Observes one method machine in memory, and reports data that a restart would lose."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from consensus.codec import NeedsUpgrade
from consensus.errors import SnapshotFailed
from consensus.machines.method_adapter import AdapterObserver, MethodAdapter
from consensus.machines.outcomes.results import failure_result
from consensus.machines.rules.search import STATE_METHODS
from consensus.machines.running import RunningCommand
from consensus.machines.signatures.encoding import Call
from consensus.machines.signatures.signatures import Method
from consensus.machines.state.attributes import lost_slots, renamed_attributes
from consensus.problems import Code, Problem, advised
from consensus.runtime.behaviours import ALL_SLOTS_STORED
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.services.checks import checking
from consensus.services.checks.problems import ReportProblem
from consensus.services.checks.unstored import UnstoredVariables
from consensus.services.checks.variables import Variable
from consensus.statemachine import Hashes, StateSnapshot, Step, Steps, digest_steps, snapshot_error

log = get_logger("consensus.methods.unstored")
"""``raftyard dev`` and the pytest plugin show these warnings."""

UNSTORABLE: Final = "unstorable state"
"""Topic of the problem."""
_CHECK_CALLS_MAX: Final = 4096
"""Outside variables are checked after 1, 2, 4, ... calls of a command, and then this often."""
_COMPARING_SHARE: Final = 0.002
"""After a command's first calls, comparing the modules takes at most this share of the time."""
_FIRST_CALLS: Final = 4


def unstorable_problem(machine: str, reason: str) -> Problem:
    """Return the problem of the topic ``UNSTORABLE``."""
    text = f"the state of {machine} cannot be stored, so the log is kept and grows: {reason}"
    return Problem(Code.STATE_UNSTORABLE, text)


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


class MachineObserver(AdapterObserver):
    """The checks of one attached machine. ``trace`` switches the checking mode on."""

    def __init__(
        self, adapter: MethodAdapter, report: ReportProblem, trace: checking.Trace | None
    ) -> None:
        assert adapter.context is not None
        self._adapter = adapter
        self._name = type(adapter.machine).__name__
        self._report = report
        self._context = adapter.context
        commands = [each.name for each in adapter.table if each.mark.kind == "command"]
        own = [name for name in STATE_METHODS if getattr(adapter.own, name)]
        self._outside = UnstoredVariables(adapter.machine, commands, own)
        self._is_checking = trace is not None
        self._compare_at_s = 0.0
        self.run_sample = self._run_sample
        self.needs_log = False
        """Whether the log has data that a snapshot would lack."""
        self.unused: list[str] = []
        """The attributes of the last snapshot that the class never names."""
        self.snapshot_has_failed = False
        if trace is not None:
            self.run_command = partial(
                checking.run_command, adapter, report, trace, self._result_of_mistake
            )
            self.run_query = partial(checking.run_query, adapter, report)

    def _run_sample(
        self, running: RunningCommand, method: Method, arguments: dict[str, Any], call: Call
    ) -> Any:
        stats = self._adapter.stats[method.name]
        run = partial(self.run_command or self._adapter.commands.run, running, method, arguments)
        if not self._is_checking:
            stats.observe_at = stats.calls + min(stats.calls + 1, _CHECK_CALLS_MAX)
        began_s = time.monotonic()
        if self._is_checking or stats.calls < _FIRST_CALLS or began_s >= self._compare_at_s:
            with self._outside.around_command():
                # The second look takes about as long as the first.
                self._compare_at_s = began_s + 2 * (time.monotonic() - began_s) / _COMPARING_SHARE
                result = run(call)
        else:
            result = run(call)
        self.check_outside_variables()
        if not (method.is_undone and self._adapter.stores_attributes):
            self._check_sample(is_first=not stats.calls)
        return result

    def _check_sample(self, *, is_first: bool) -> None:
        """Report an unsupported value early, after a command that ``undo.verdict`` cannot judge."""
        own = self._adapter.own
        try:
            # The cost of a class's own methods may grow with the state.
            if is_first or not (own.snapshot or own.dump_state):
                self._adapter.check_state()
        except TypeError as error:
            self._report(
                UNSTORABLE, unstorable_problem(self._name, without_program_messages(error))
            )
        except Exception:  # the next snapshot reports it
            pass

    def _result_of_mistake(self, result: Any, error: AssertionError) -> Any:
        return failure_result(error)

    def snapshot(self, take: Callable[[], StateSnapshot]) -> StateSnapshot:
        self.check_outside_variables()  # the snapshot is what loses a change
        try:
            return _WatchedSnapshot(take(), self._snapshot_failed)
        except Exception as error:
            self._snapshot_failed(error)
            raise

    def _snapshot_failed(self, error: Exception) -> None:
        if not isinstance(error.__cause__ or error, NeedsUpgrade):
            self.snapshot_has_failed = True
            reason = str(self._as_snapshot_error(error))
            self._report(UNSTORABLE, unstorable_problem(self._name, reason))

    def _as_snapshot_error(self, error: Exception) -> Exception:
        return error if isinstance(error, SnapshotFailed) else snapshot_error(self._name, error)

    def hash_steps(self) -> Steps[Hashes]:
        """Return the machine's hashes; raise if its last snapshot failed and would fail again."""
        self.check_outside_variables()
        if self.snapshot_has_failed:  # a state may have a hash although it has no snapshot
            try:
                yield from digest_steps(self._adapter.trial_snapshot())
            except Exception as error:
                raise self._as_snapshot_error(error) from None
            self.snapshot_has_failed = False
        return (yield from self._adapter.hash_steps())

    @contextlib.contextmanager
    def restore(self, state: Any) -> Iterator[None]:
        machine, own = self._adapter.machine, self._adapter.own
        if not (own.dump_state or own.load_state):
            self._check_missing_attributes(state)
        types = {name: type(value) for name, value in vars(machine).items()}
        yield
        self._outside.accept_changes()
        if not own.load_state:
            return
        for name, value in vars(machine).items():
            kind = type(value)
            if kind in (dict, list) and kind in types.get(name, kind).__mro__[1:]:
                self._report(
                    f"type of {name}",
                    Problem(
                        Code.TYPE_NOT_RESTORED,
                        f"{self._name}.{name} is a {kind.__name__} after a restore: load_state "
                        f"must convert it to a {types[name].__name__}",
                    ),
                )

    def _check_missing_attributes(self, state: Any) -> None:
        lost = ", ".join(lost_slots(self._adapter.machine, state))
        problem = Problem(
            Code.SLOTS_MISSING,
            f"the snapshot of {self._name} lacks {lost}, which now have their initial values. "
            "Unless these attributes are new, their data are lost: releases before 0.2.0 did not "
            "store attributes in slots",
        )
        # A snapshot with an activated release has all slots that its program had.
        may_be_lost = not ALL_SLOTS_STORED.applies_in(self._context.group_time.release)
        self._report("lost slots", problem if lost and may_be_lost else "")
        self.unused, missing = renamed_attributes(self._adapter.machine, state)
        unused = ", ".join(name for name in self.unused if name not in self._adapter.table.dropped)
        new = ", ".join(missing)
        problem = advised(
            Code.ATTRIBUTES_RENAMED,
            f"the snapshot of {self._name} has {unused}, which the class does not use, "
            f"and lacks {new}, which now have their initial values",
        )
        self._report("renamed attributes", problem if unused and new else "")

    def check_outside_variables(self) -> None:
        """Warn about changed variables that commands use, and that a snapshot does not contain."""
        for variable in self._outside.newly_changed():
            if variable.place == "class":
                self._keep_log_for(variable)
            elif variable.place == "instance":
                self._warn(
                    variable,
                    "has changed, but the methods that store the state do not name it, so a "
                    "restart may lose the change. If it is state, store it",
                )
            else:
                self._warn(
                    variable,
                    f"has changed, and commands of {self._name} may use it. It is neither "
                    "replicated nor stored, so a restart loses the change. If it is state, keep it "
                    "in an attribute that __init__ creates",
                )

    def _warn(self, variable: Variable, text: str) -> None:
        if (label := variable.label) not in self._adapter.table.not_state:
            log.warning(f'{label} {text}. Otherwise add "{label}" to {self._name}.__not_state__')

    def _keep_log_for(self, variable: Variable) -> None:
        self.needs_log = True
        self._report(
            f"class attribute {variable.name}",
            advised(
                Code.ATTRIBUTE_NOT_STORED,
                f"{variable.label} has changed, but this class attribute is not stored, so the "
                "next snapshot loses the change",
                remedy="Create it in __init__ and use it through self",
            ),
        )


class _InnerObserver(MachineObserver):
    """Observes a method machine inside a plain machine, which may store the results of commands.

    The results must then be equal on all members, so no check changes a result.
    """

    def _result_of_mistake(self, result: Any, error: AssertionError) -> Any:
        return result

    def _snapshot_failed(self, error: Exception) -> None:
        """The snapshot of the outer machine fails too."""


def new_observer(
    adapter: MethodAdapter, report: ReportProblem, trace: checking.Trace | None
) -> MachineObserver:
    """Return the observer for a machine that is being attached."""
    kind = _InnerObserver if adapter.context and adapter.context.stores_results else MachineObserver
    return kind(adapter, report, trace)
