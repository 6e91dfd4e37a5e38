"""Machines whose commands, timers, migrations and SQL functions depend on their hosts."""

from __future__ import annotations

from functools import partial
from typing import Any

from hypothesis import strategies as st

from consensus import MethodMachine, Table, command, context, migration, query
from consensus.testing.lifecycle import Subject, Violation
from consensus.testing.lifecycle.invariants import check_log
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run
from statemachines import SqliteMachine
from tests.lifecycle.hosts import Mark, use_host


class Vault(MethodMachine):
    """Has a table, timers, and commands that leave a part of their changes if they fail."""

    PLACES = ("", "", "timer")

    def __init__(self) -> None:
        self.marks: list[Mark] = []
        self.balances: Table[str, int] = Table({"from": 0, "to": 0})
        self.due: dict[int, float] = {}
        self.mistakes: list[str] = []

    def _move(self, amount: int, place: str) -> int:
        self.marks.append(use_host(0, place))
        self.balances["from"] -= amount
        self.marks.append(use_host(1, place))
        self.balances["to"] += amount
        context.emit(amount)
        return self.balances["to"]

    @command(atomic=False)
    def transfer(self, amount: int) -> int:
        return self._move(amount, "command")

    @command
    def transfer_atomically(self, amount: int) -> int:
        return self._move(amount, "command")

    @command
    def order(self, key: int, after: int) -> None:
        context.schedule(self.pay, key, after=after, key=key)
        self.due[key] = context.time() + after

    @command
    def pay(self, key: int) -> None:
        due = self.due.get(key)
        if due is None or due > context.time():
            self.mistakes.append(f"timer {key} ran at {context.time()}, and was due at {due}")
        self.marks.append(use_host(0, "timer"))
        self.due.pop(key, None)
        self.marks.append(use_host(1, "timer"))

    @query
    def read_marks(self) -> tuple[Mark, ...]:
        return tuple(self.marks)

    @query
    def read(self) -> dict[str, int]:
        return dict(self.balances)


@invariant
def timers_run_once_and_in_time(run: Run, replay: ModelReplay) -> None:
    if "Vault" not in replay.models:
        return
    vault, now_s = replay.models["Vault"].machine, run.group.clock.now().timestamp()
    if vault.mistakes:
        raise Violation(1, "timer runs early or again", vault.mistakes[0])
    # A run that has failed at its first step has left its key in ``due``.
    ended = {}
    for _, (machine, entry) in sorted(run.records.log.copy().items()):
        if machine == "Vault":
            method, arguments = replay.models["Vault"].call_in(entry)
            ended[arguments.get("key")] = method == "pay"

    def overdue() -> list[int]:
        check_log(run, replay)
        return [key for key, due in vault.due.items() if due <= now_s and not ended[key]]

    if not (run.records.skipped or run.records.first_index):  # these may drop or postpone a run
        run.until(1, "timer does not run", overdue)


class Metronome(MethodMachine, label=""):  # founding with a label activates the release
    """Has periodic timers with keys, which a second ``begin`` must leave as they are."""

    def __init__(self) -> None:
        self.periods: dict[int, int] = {}
        self.earliest: dict[int, float] = {}
        """The next run is not before this time. Omitted runs and restores only postpone it."""
        self.latest: dict[int, float] = {}
        self.mistakes: list[str] = []

    @command
    def begin(self, key: int, every: int) -> None:
        context.schedule_unless_pending(self.beat, key, every=every, key=key)
        if key not in self.periods:
            self._expect(key, every)

    @command
    def change(self, key: int, every: int) -> None:
        context.schedule(self.beat, key, every=every, key=key)
        self._expect(key, every)

    @command
    def end(self, key: int) -> None:
        context.cancel(key)
        for times in self.periods, self.earliest, self.latest:
            times.pop(key, None)

    @command
    def beat(self, key: int) -> None:
        if key not in self.periods or context.time() < self.earliest[key]:
            self.mistakes.append(f"timer {key} ran at {context.time()}; next: {self.earliest}")
            return
        self.earliest[key] += self.periods[key]
        self.latest[key] = context.time() + self.periods[key]

    @query
    def read(self) -> dict[int, float]:
        return dict(self.latest)

    def _expect(self, key: int, every: int) -> None:
        self.periods[key] = every
        self.earliest[key] = self.latest[key] = context.time() + every


@invariant
def periodic_timers_keep_their_periods(run: Run, replay: ModelReplay) -> None:
    if "Metronome" not in replay.models:
        return
    metronome, now_s = replay.models["Metronome"].machine, run.group.clock.now().timestamp()
    if metronome.mistakes:
        raise Violation(1, "timer runs early or again", metronome.mistakes[0])

    def overdue() -> list[int]:
        check_log(run, replay)
        return [key for key, latest in metronome.latest.items() if latest <= now_s]

    if not (run.records.skipped or run.records.first_index):
        run.until(1, "timer does not run", overdue)


class Seal:
    """An object that needs its host when it is stored."""

    def __getstate__(self) -> dict[str, Any]:
        use_host(1, "migration")
        return {"sealed": True}


def archive(release: int) -> type[MethodMachine]:
    """Return a release of a machine. Its migration can fail, and so can storing the result."""

    class Archive(MethodMachine, version=release):
        PLACES = ("", "migration", "migration")

        def __init__(self) -> None:
            self.marks: list[Mark] = []
            self.seal: Seal | None = None

        if release == 2:

            @migration(2)
            def add_seal(self) -> None:
                index, _ = use_host(0, "migration")
                self.marks += [(index, 0), (index, 1)]
                self.seal = Seal()

        @command
        def add(self) -> int:
            self.marks.append(use_host(0))
            self.marks.append(use_host(1))
            return context.version()

        @query
        def read_marks(self) -> tuple[Mark, ...]:
            return tuple(self.marks)

    return Archive


class Articles(SqliteMachine):
    """Needs its host in a command, and in a SQL function."""

    migrations = ("CREATE TABLE marks (at, step)",)

    @classmethod
    def define_functions(cls, functions: Any) -> None:
        super().define_functions(functions)
        functions.create_function("use_host", 1, partial(_index, place="SQL function"))

    @command
    def add(self) -> int | None:
        self.db.execute("INSERT INTO marks VALUES (?, ?)", use_host(0))
        return self.db.execute("INSERT INTO marks VALUES (use_host(1), 1)").lastrowid

    @query
    def read_marks(self) -> list[Any]:
        return self.db.execute("SELECT * FROM marks ORDER BY rowid").fetchall()


def _index(step: int, place: str) -> int:
    return use_host(step, place)[0]


def subjects() -> list[Subject]:
    amount = {"amount": st.integers(1, 3)}
    arguments = {
        "transfer": amount,
        "transfer_atomically": amount,
        "order": {"key": st.integers(0, 2), "after": st.integers(0, 1)},
        "pay": None,
    }
    key = {"key": st.integers(0, 1)}
    period = {**key, "every": st.integers(1, 3)}
    return [
        Subject(Vault, arguments=arguments),
        Subject(Metronome, arguments={"begin": period, "change": period, "end": key, "beat": None}),
        Subject(archive(2), earlier=archive(1)),
        Subject(Articles),
    ]
