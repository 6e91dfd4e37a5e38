"""A machine that diverges on request, and the checks of what callers and copies then show."""

from __future__ import annotations

import contextlib
import io
import json
import time
from pathlib import Path
from typing import Any

from consensus import ConsensusError, MethodMachine, command, query, with_options, write_backup_json
from consensus.deployment.switch.gate import ProgramGate
from consensus.problems import Code
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.records import CallOutcome, RecordedCall
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import Extension, Run, Skip
from tests.lifecycle.switches.run import SwitchRun

PROBE_S = 0.05
TURN_S = 1.1
"""The group's time for one comparison."""
STOPPED = ("answers no calls", "No majority agrees")
OUTVOTED = ("Wait until it has saved a copy", "has differed before")


class Marks(MethodMachine):
    def __init__(self) -> None:
        self.value = ""

    @command
    def mark(self, number: int, hosts: list[str]) -> None:
        host = Witness.current.host_of(self)  # raftyard: allow
        self.value = f"{number} on {host}" if host in hosts else str(number)

    @command
    def tell(self) -> str:
        return self.value

    @command
    def clear(self) -> None:
        self.value = ""

    @query
    def look(self) -> str:
        return self.value


class Witness(Extension):
    """Watches one divergence at a time, from its command until all members are equal again.

    A member has *confirmed* it once its status has said that it is stopped. From then on, even
    after a restart, each of its answers must have the value that the group ends up with.
    """

    current: Witness

    def __init__(self, run: SwitchRun) -> None:
        Witness.current = self
        self._run = run
        self.number = 0
        self.is_open = False
        self._confirmed: dict[str, str] = {}
        """The value that each member had when it was first seen to be stopped."""
        self._replaced: set[tuple[str, str]] = set()
        """The members whose state a snapshot replaced before they stopped, each with that value.

        A member that waits for another program does not load that snapshot, so it still has the
        old value in memory when it stops. It owes no copy of that value.
        """
        self._outvoted: set[tuple[str, str]] = set()
        """The members whose status has said that they are outvoted, each with its value then."""
        self._answers: dict[str, str] = {}
        """The values that confirmed members have returned, each with one of these members."""
        self._next_s = 0.0

    def host_of(self, machine: Marks) -> str:
        members = list(self._run.members.values())
        return next((it.name for it in members if it.machines.get("Marks") is machine), "")

    def note_skipped(self, gate: ProgramGate) -> None:
        """Note that a member has stored a snapshot without loading it."""
        name = gate._parts.engine.node_id
        if not (gate._parts.proposals.distrust or name in self._confirmed):
            self._replaced.add((name, self._run.members[name].machines["Marks"].value))

    def call(self, name: str, method: str, timeout_s: float, **arguments: Any) -> Any:
        """Call a member. The model only checks that a command is not applied twice."""
        if Marks.kind(method) == "command":
            call = RecordedCall("Marks", method, arguments, True, self._run.moment(), True)
            call.outcome = CallOutcome.UNKNOWN
            self._run.records.calls.append(call)
        key = f"mark {self.number}" if method == "mark" else None
        marks = self._run.group.proxy(Marks, member=name)
        marks = with_options(marks, timeout_s=timeout_s, idempotency_key=key)
        return getattr(marks, method)(**arguments)

    def observe(self) -> None:
        """Note who has stopped, and call those members."""
        run = self._run
        for name, problems in run.problems().items():
            text = " ".join(problems)
            if not any(phrase in text for phrase in STOPPED):
                continue
            value = run.members[name].machines["Marks"].value
            # If the status is still the same, no rebuild has replaced that value in between.
            is_same = text == " ".join(run.problems().get(name, ()))
            if is_same and value.partition(" ")[0] == str(self.number):
                self._confirmed.setdefault(name, value)
                if any(phrase in text for phrase in OUTVOTED):
                    self._outvoted.add((name, value))
        for name in self._confirmed.keys() & run.group.replicas.keys():
            for method in "look", "tell":
                with contextlib.suppress(ConsensusError):
                    self._answers[self.call(name, method, PROBE_S)] = name
        if len(self._answers) > 1:
            raise Violation(1, "contradicting answers", f"after the confirmation: {self._answers}")

    def intervene(self) -> None:
        if self.is_open:
            self.observe()
            if time.monotonic() >= self._next_s:
                self._next_s = time.monotonic() + self._run.election_s
                self._run.timeline.advance(TURN_S)

    def conclude(self) -> None:
        run = self._run
        self.close()
        self.call(run.member(0).name, "clear", run.patience_s)

    def close(self) -> None:
        """Wait until the members are equal, and check what has become of the other values."""
        run = self._run
        if not self.is_open:
            return
        run.until(9, "difference remains", self._difference)
        final = run.member(0).machines["Marks"].value
        for name, value in self._outvoted:
            # A member that waits for another program stores the leader's snapshot without loading
            # it, and is still outvoted when it starts from that. Its copy has the state that lost.
            if final in (self._copied_values(name) or {value}):
                raise Violation(1, "outvoted state has spread", f"all members have {final!r}")
        if self._answers.keys() - {final}:
            raise Violation(1, "contradicting answers", f"{self._answers}, and later {final!r}")
        for name, value in self._confirmed.items() - self._replaced:
            if value != final and value not in self._copied_values(name):
                raise Violation(3, "state discarded without a copy", f"{name} had {value!r}")
        run.counts["event divergence confirmed"] += bool(self._confirmed)
        run.counts["event member outvoted"] += bool(self._outvoted)
        self.is_open = False
        self._confirmed, self._outvoted, self._answers = {}, set(), {}

    def _copied_values(self, name: str) -> set[str]:
        """Return the values of this divergence in a member's copies."""
        values = map(_value_in, (self._run.group.directory / name).glob("diverged-*.backup"))
        return {value for value in values if value.partition(" ")[0] == str(self.number)}

    def _difference(self) -> str:
        run = self._run
        values = {self.call(name, "look", run.election_s) for name in run.members}
        codes = {problem.code for problems in run.problems().values() for problem in problems}
        return run.describe() if len(values) > 1 or Code.STATE_DIFFERS in codes else ""


def _value_in(path: Path) -> str:
    write_backup_json(path, text := io.StringIO())
    return json.loads(text.getvalue())["machines"]["Marks"]["value"]


def _victims(choices: Choices) -> int | str:
    return "all" if choices.random.random() < 0.4 else choices.member_or_leader()


@operation(0, member=_victims)
def mark(run: Run, member: int | str = 0) -> None:
    """Log a command that has another effect on one member, or on "all" of them."""
    witness = run.extensions["witness"]
    if witness.is_open:
        run.settle()
        run.extensions["operator"].conclude()
        witness.close()
    if not (majority := run.majority()):
        raise Skip
    hosts = list(run.members) if member == "all" else [run.member(member).name]
    witness.number += 1

    def send() -> None:
        witness.call(majority[0], "mark", run.election_s, number=witness.number, hosts=hosts)

    run.until(4, "group takes no command", send)
    witness.is_open = True


@operation(0, member=Choices.member_or_leader)
def choose(run: Run, member: int | str = 0) -> None:
    """End a split at once, even in the middle of a rollout."""
    name = run.member(member).name
    if name not in run.group.replicas:
        raise Skip
    with contextlib.suppress(ConsensusError):
        run.group.replicas[name].choose_state(2 * run.election_s)


@operation(0, turns=[1, 1, 2, 3, 4])
def compare(run: Run, turns: int = 3) -> None:
    """Let the members compare their states so many times, while no operator acts."""
    for _ in range(turns):
        run.timeline.advance(2 * TURN_S)
        ends_s = time.monotonic() + 2 * run.election_s
        while time.monotonic() < ends_s:
            run.extensions["witness"].observe()
            time.sleep(PROBE_S / 2)
