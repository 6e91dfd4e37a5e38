"""The lifecycle test, which checks random sequences of calls and faults against a model.

::

    from consensus.testing.lifecycle import check_lifecycle

    def test_lifecycle():
        check_lifecycle(Shop)
"""

from __future__ import annotations

import inspect
import sys
import warnings
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from consensus.runtime.logs import without_log_lines
from consensus.testing.lifecycle.arguments import Strategies
from consensus.testing.lifecycle.history import History, Setup, Step, Violation
from consensus.testing.lifecycle.registry import describe_operations
from consensus.testing.lifecycle.search import Lifecycle, Result
from consensus.testing.lifecycle.subject import Release, Subject

__all__ = [
    "History",
    "Lifecycle",
    "Result",
    "Setup",
    "Step",
    "Subject",
    "Violation",
    "check_lifecycle",
]

Step.__doc__ = f"{inspect.getdoc(Step)}\n\nThe operations are:\n\n{describe_operations()}"


def check_lifecycle(
    machine: Release,
    *,
    arguments: Mapping[str, Strategies | None] | None = None,
    earlier: Release | None = None,
    rolling: bool = True,
    seeds: Iterable[int] = range(4),
    steps: int = 30,
    without: Collection[str] = (),
    shrink_s: float = 60.0,
    replay: History | None = None,
    **options: Any,
) -> None:
    """Test a state machine with random calls, faults and administrative operations.

    Each random sequence of steps is called a history, and is checked against Raftyard's guarantees.
    If some commands never succeed, you get a warning, but the test does not fail. The members log
    nothing unless the log level is ``INFO`` or lower, for example with pytest's
    ``--log-level=INFO``.

    The test has these limits:

    - The members are threads in one process, and use the native engine. A simulated crash stops a
      member between two iterations of its event loop. To test killed processes and torn writes, use
      chaos.
    - ``lose_power`` needs Linux. It tracks only ``os.fsync``, ``os.fdatasync``, and SQLite's syncs
      of its database file. Exclude it if your state machine stores its state with another C
      library.
    - The test does not call ``tick`` or migrations, because the members propose those themselves.
    - If a failure vote cannot be decided because a member has restarted or is gone, the test skips
      the failed command, as an operator would. It starts a stopped member if a vote needs it.
    - Timers are not checked in a history in which a command was skipped, and the test does not wait
      for a timer that is more than 400 days away.
    - The election timeout is 250 ms, or up to six times that on a host with a high load average.
    - Files are stored in ``/dev/shm`` unless ``TMPDIR`` is set.

    Args:
        machine: the state machine's class, or a ``functools.partial`` of the class with its
            arguments.
        arguments: controls the generated calls. Map a method name to Hypothesis strategies for some
            of its arguments, to one strategy that produces dictionaries of all its arguments, or to
            None to exclude the method. All other arguments are generated from their annotations,
            and include extreme values and the results of earlier commands.
        earlier: an earlier release of the class, for testing upgrades. Most histories then start
            with this release. If its label differs, the upgrade uses a switch.
        rolling: whether both releases can run in one group. If not, all members stop for the
            upgrade, and there is no rollback.
        seeds: the random seeds. The test runs one history per seed.
        steps: the number of steps in each history.
        without: the names of operations to omit.
        shrink_s: how long to search for a shorter history after a failure, in seconds.
        replay: run only this history. Copy it from the output of a failed test.
        options: ``patience_s`` (see ``Lifecycle``), and additional arguments of each ``Replica``.

    Raises:
        AssertionError: a guarantee was violated. The message lists the steps.
    """
    __tracebackhide__ = True
    subject = Subject(machine, arguments=arguments, earlier=earlier, rolling=rolling)
    lifecycle = Lifecycle(subject, without=without, **options)
    counts = Counter[str]()
    for seed in seeds if replay is None else [None]:
        with without_log_lines():
            result = lifecycle.replay(replay) if replay else lifecycle.explore(seed or 0, steps)
            if result.violation is not None and not replay:
                result = lifecycle.shrink(result, shrink_s)
        if result.violation is not None:
            found = "" if replay else f"Seed {seed} has found it. "
            raise AssertionError(
                f"{result.violation}\n\n{found}To run the steps again, pass\n\n"
                f"replay={result.history}"
            )
        counts.update(result.counts)
    if counts and replay is None:
        _report_untested(subject, counts)


def _report_untested(subject: Subject, counts: Counter[str]) -> None:
    """Warn about commands without a successful call. No filter turns the warning into a failure."""
    names = [it for it in subject.methods("command") if not counts[f"success {subject.name}.{it}"]]
    if names:
        text = (
            f"these commands of {subject.machine.__name__} never succeeded, so their effects are "
            f"untested: {', '.join(names)}. Use more seeds, or pass strategies of valid arguments "
            f"in arguments=. To omit a command, pass arguments={{{names[0]!r}: None}}"
        )
        try:
            warnings.warn(text, stacklevel=3)
        except UserWarning as warning:
            caller = sys._getframe(2)
            warnings.showwarning(warning, UserWarning, caller.f_code.co_filename, caller.f_lineno)
