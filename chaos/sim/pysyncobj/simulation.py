"""One run of a simulated PySyncObj cluster, determined by a seed.

Three properties are checked: all members apply the same commands in the same order; acknowledged
commands are not lost; and after all faults are healed, new commands are applied and all members
reach the same state.
"""

from __future__ import annotations

import random
import tempfile
import zlib
from collections import Counter
from collections.abc import Callable
from itertools import combinations
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.sim.disk import SimulatedCrash
from chaos.sim.eventloop import SECOND_US, EventLoop, stream_of
from chaos.sim.invariants import Violation, require
from chaos.sim.pysyncobj.instance import POISON, Instance, Settings, simulated

NAMES: Final = ("n1", "n2", "n3")
TICK_US: Final = 50_000
DELAY_US: Final = (200, 5_000)
CALLS_PER_S: Final = 10.0
BATCHES: Final = (1, 1, 5, 10)
WAKE_US: Final = 2_000
CLOCK_READ_US: Final = 10
SEND_US: Final = 100
"""Time that a read of the clock and a message take: the library sends in a loop until a
deadline."""
IN_MEMORY: Final = Path("/dev/shm")
"""A file system in memory, which is fast; the files are not needed after the run."""
RECORDS_MAX: Final = 40
"""A kill inside the library comes before one of so many next journal records."""
FAULTY_SHARE: Final = 0.6
HEALED_SHARE: Final = 0.3


@attrs.frozen(slots=True, kw_only=True)
class PySyncObjOptions:
    """Settings of one run; ``*_every_s`` is the mean time between two faults, 0 for none.

    Args:
        settings: of the library.
        kill_all: probability that a kill affects all members at once.
        kill_inside: probability that a kill comes while the library writes its journal.
        poison: whether one command makes the state machine raise.
    """

    settings: Settings = attrs.field(factory=Settings)
    kill_every_s: float = 0.0
    kill_all: float = 0.0
    kill_inside: float = 0.0
    cut_every_s: float = 0.0
    poison: bool = False

    @classmethod
    def draw(cls, prng: random.Random) -> PySyncObjOptions:
        return cls(
            settings=Settings(
                dump=prng.random() < 0.7,
                batch=prng.random() < 0.5,
                compaction_entries=prng.choice((30, 200, 5_000)),
                batch_bytes=prng.choice((400, 65_536)),
            ),
            kill_every_s=prng.choice((0.0, 1.0, 4.0)),
            kill_all=prng.choice((0.0, 0.5)),
            kill_inside=prng.choice((0.0, 0.7)),
            cut_every_s=prng.choice((0.0, 0.0, 3.0)),
            poison=prng.random() < 0.1,
        )

    def differences(self) -> dict[str, Any]:
        document = attrs.asdict(self)
        return {**document.pop("settings"), **document}


class _Process(Instance):
    """An instance with its state in the simulation."""

    busy_until = 0
    wake_scheduled = False
    checked = 0
    """The number of applied commands that were checked."""


class PySyncObjSimulation(EventLoop):
    """Three members under faults. See ``Simulation`` for the arguments."""

    def __init__(
        self,
        seed: int,
        options: PySyncObjOptions | None = None,
        log: Callable[[str], None] | None = None,
    ) -> None:
        super().__init__(seed, log)
        self.options = options or PySyncObjOptions.draw(self.stream("options"))
        self._prng = self.stream("world")
        self._faulty = True
        self._calling = True
        self._clock_us = 0
        self._commands = 0
        self._acknowledged: list[bytes] = []
        self._acknowledged_after_healing = False
        self._applied: list[bytes] = []
        self._root = Path()
        self._running: dict[str, _Process] = {}
        self._connections: Counter[tuple[str, str]] = Counter()
        self._last_arrival: dict[tuple[str, str], int] = {}
        self._cut: set[frozenset[str]] = set()

    @property
    def acknowledged(self) -> int:
        return len(self._acknowledged)

    def stream(self, purpose: str) -> random.Random:
        return stream_of(f"stock {self.seed}", purpose)

    def run(self, seconds: float) -> None:
        """Run for ``seconds`` of virtual time, and check the three properties."""
        length = int(seconds * SECOND_US)
        memory = str(IN_MEMORY) if IN_MEMORY.is_dir() else None
        with (
            tempfile.TemporaryDirectory(prefix="chaos-pysyncobj-", dir=memory) as root,
            simulated(self._read_clock, self.stream("library")),
        ):
            try:
                self._begin(Path(root))
                self.advance(int(length * FAULTY_SHARE))
                self._heal()
                self.advance(int(length * HEALED_SHARE))
                self._calling = False
                self.advance(length - self.now)
                self._check_end()
            finally:
                for process in self._running.values():
                    process.close()

    def _read_clock(self) -> float:
        """Return the time in seconds, which advances with each call as the library polls it."""
        self._clock_us += CLOCK_READ_US
        return self._clock_us / SECOND_US

    def _soon(self, mean_s: float) -> int:
        return self.now + 1 + int(self._prng.expovariate(1 / mean_s) * SECOND_US)

    def _repeat(
        self, mean_s: float, action: Callable[[], None], should_continue: Callable[[], bool]
    ) -> None:
        def run(_: object) -> None:
            if should_continue():
                action()
                self.call_at(self._soon(mean_s), run)

        if mean_s:
            self.call_at(self._soon(mean_s), run)

    def _begin(self, root: Path) -> None:
        options = self.options
        self._root = root
        for name in NAMES:
            (root / name).mkdir()
            self._start(name)
        self._repeat(1 / CALLS_PER_S, self._call, lambda: self._calling)
        self._repeat(options.kill_every_s, self._kill, lambda: self._faulty)
        self._repeat(options.cut_every_s, self._isolate, lambda: self._faulty)
        if options.poison:
            self.call_at(self._soon(5.0), self._poison)

    def _start(self, name: str) -> None:
        if name in self._running:
            return
        self._clock_us = self.now
        self.note("start", name)
        others = [other for other in NAMES if other != name]
        process = self._running[name] = _Process(
            name,
            others,
            self._root / name,
            self.options.settings,
            lambda receiver, payload: self._send(name, receiver, payload),
        )
        process.busy_until = self.now
        for other in others:
            self._connect(name, other)
        self.call_at(self.now + self._prng.randrange(TICK_US), self._tick, process)

    def _stop(self, process: _Process) -> None:
        """Kill a process, and start the member again later."""
        self.note("kill", process.name)
        del self._running[process.name]
        process.close()
        for other in NAMES:
            if other != process.name:
                self._disconnect(process.name, other)
        self.call_at(self._soon(0.7), lambda _: self._start(process.name))

    def _is_running(self, process: _Process) -> bool:
        return self._running.get(process.name) is process

    def _tick(self, process: _Process) -> None:
        if not self._is_running(process):
            return
        if process.busy_until > self.now:
            self.call_at(process.busy_until, self._tick, process)
            return
        self._run(process, process.tick)
        self.call_at(self.now + TICK_US, self._tick, process)

    def _wake(self, process: _Process) -> None:
        if self._is_running(process):
            self._run(process, process.tick)
            process.wake_scheduled = False

    def _run(self, process: _Process, action: Callable[[], None]) -> None:
        """Run an action of a process. As in the library's own thread, exceptions do not end it."""
        was_leader = process.is_leader
        self._clock_us = max(self.now, process.busy_until)
        try:
            action()
        except SimulatedCrash:
            self.count("kills inside")
            self._stop(process)
            return
        except Violation:
            raise
        except Exception as error:
            self.count(f"raised {type(error).__name__}")
            self.note("raised", process.name, type(error).__name__)
        process.busy_until = self._clock_us
        if not process.wake_scheduled:
            process.wake_scheduled = True  # the library's poll returns, and its loop runs once
            self.call_at(process.busy_until + WAKE_US, self._wake, process)
        if process.is_leader and not was_leader:
            self.count("elections won")
        self._check_applied(process)

    def _send(self, sender: str, receiver: str, payload: bytes) -> None:
        low, high = DELAY_US
        self._clock_us += SEND_US
        link = (sender, receiver)
        arrives = self.now + low + int(self._prng.random() * (high - low))
        arrives = self._last_arrival[link] = max(arrives, self._last_arrival.get(link, 0))
        self.call_at(arrives, self._deliver, (link, self._connections[link], payload))

    def _deliver(self, sent: tuple[tuple[str, str], int, bytes]) -> None:
        (sender, receiver), connection, payload = sent
        process = self._running.get(receiver)
        if connection != self._connections[sender, receiver] or process is None:
            return
        if process.busy_until > self.now:
            self.call_at(process.busy_until, self._deliver, sent)
            return
        # Snapshots contain the time at which they were packed, from a clock that is not simulated.
        checksum = 0 if b"serialized" in payload else zlib.crc32(payload)
        self.note("message", sender, receiver, len(payload), checksum)
        self._run(process, lambda: process.links.received(sender, payload))

    def _connect(self, one: str, other: str) -> None:
        """Connect two members if both run and the link between them is not cut."""
        first, second = self._running.get(one), self._running.get(other)
        if first is None or second is None or frozenset((one, other)) in self._cut:
            return
        if other not in first.links.up:
            first.links.connected(other)
            second.links.connected(one)

    def _disconnect(self, one: str, other: str) -> None:
        for here, there in ((one, other), (other, one)):
            self._connections[here, there] += 1
            process = self._running.get(here)
            if process is not None and there in process.links.up:
                process.links.disconnected(there)

    def _call(self) -> None:
        name = self._prng.choice(NAMES)
        for _ in range(self._prng.choice(BATCHES)):
            self._commands += 1
            self._propose(name, b"c%d" % self._commands)

    def _poison(self, _: object) -> None:
        self.count("commands that cannot be applied")
        for name in NAMES:
            self._propose(name, POISON)

    def _propose(self, name: str, command: bytes) -> None:
        process = self._running.get(name)
        if process is None:
            return

        def done(reason: int) -> None:
            if self._is_running(process):
                self.note("outcome", name, command, reason)
                if reason == 0:
                    self._acknowledged.append(command)
                    self._acknowledged_after_healing |= not self._faulty

        self._run(process, lambda: process.propose(command, done))

    def _kill(self) -> None:
        everyone = self._prng.random() < self.options.kill_all
        for name in NAMES if everyone else [self._prng.choice(NAMES)]:
            self.count("kills")
            process = self._running.get(name)
            if self._prng.random() < self.options.kill_inside:
                records = self._prng.randrange(1, RECORDS_MAX)
                if process is not None:
                    process.records_until_kill = records
            elif process is not None:
                self._stop(process)

    def _isolate(self) -> None:
        isolated = self._prng.choice(NAMES)
        self.count("cuts")
        self.note("cut", isolated)
        for other in NAMES:
            if other != isolated:
                self._cut.add(frozenset((isolated, other)))
                self._disconnect(isolated, other)
        self.call_at(self._soon(1.5), self._restore_links)

    def _restore_links(self, _: object = None) -> None:
        self._cut.clear()
        for one, other in combinations(NAMES, 2):
            self._connect(other, one)

    def _heal(self) -> None:
        self.note("heal")
        self._faulty = False
        self._restore_links()
        for process in self._running.values():
            process.records_until_kill = 0
        for name in NAMES:
            self._start(name)

    def _check_applied(self, process: _Process) -> None:
        """Check state machine safety for the commands applied since the last check."""
        commands, expected = process.machine.commands, self._applied
        if len(commands) < process.checked:
            process.checked = 0  # a snapshot replaced the state
        for position in range(process.checked, len(commands)):
            if position == len(expected):
                expected.append(commands[position])
                self.note("applied", process.name, commands[position])
            elif expected[position] != commands[position]:
                raise Violation(
                    f"state machine safety: {process.name} applied {commands[position].decode()} "
                    f"as command {position + 1}, others {expected[position].decode()}"
                )
        process.checked = len(commands)

    def _check_end(self) -> None:
        states = [set(process.machine.commands) for process in self._running.values()]
        on_all, on_any = set.intersection(*states), set.union(*states)
        lost = sum(command not in on_any for command in self._acknowledged)
        missing = sum(command not in on_all for command in self._acknowledged)
        raised = [name for name in self.counts if name.startswith("raised ")]
        cause = f" (its members {raised[0]})" if raised else ""
        require(
            not lost,
            f"durability: {lost} of {len(self._acknowledged)} acknowledged commands are on no "
            "member any more",
        )
        require(
            self._acknowledged_after_healing,
            f"liveness: nothing was acknowledged after everything was healed{cause}",
        )
        require(
            not missing,
            f"convergence: {missing} acknowledged commands are missing on some member long after "
            "everything was healed",
        )
