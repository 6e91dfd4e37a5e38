"""Decides whether a command may be logged now.

Every member must apply a logged command, so a command is rejected if some member's program could
not apply it, unless that program cannot load the group's state either. It is also rejected if an
argument's type needs a Raftyard release that is not active yet. Members learn each other's programs
from *reports*, which they exchange through the leader.

A command waits during a switch to another program, and while a machine needs *setup commands*: the
SQL scripts and version activations (migrations) that bring its state up to date with the program.
The members propose those themselves.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from consensus.deployment.versions.activation import Activation
from consensus.engine import Engine
from consensus.errors import (
    ConsensusError,
    InvalidCommand,
    ProposalDropped,
    ReadFailed,
    SwitchUnderWay,
)
from consensus.machines.commands.versions import is_activation, is_migration
from consensus.machines.durable import durable_adapters
from consensus.machines.outcomes.large import LARGE_BYTES, outside_loop
from consensus.machines.outcomes.results import ErrorResult
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import Call, decode_call
from consensus.problems import Code, Problem, advised
from consensus.runtime.behaviours import FULL_ARGUMENT_DEPTH
from consensus.services.deduplication import headers
from consensus.services.descriptions.programs import (
    Program,
    misread_part,
    missing_capabilities,
    missing_part,
)
from consensus.services.events.consumers import CONSUMERS
from consensus.services.gate import Gate
from consensus.services.reports.exchange import Exchange
from consensus.services.reports.table import MemberReport

RETRY_S: Final = 0.05
SWITCH_S: Final = 0.25
"""How long a command waits for a switch before it is returned to its caller for a retry.

A longer wait would make the caller's connection look dead.
"""
START_S: Final = 3.0
"""How long after startup a member waits for newer reports before it rejects a call."""
REPORTS_S: Final = 1.0
"""How long after the first reports calls wait for setup commands that cannot be proposed yet."""


class Admission:
    """Checks and delays one member's new commands. Before ``open``, it admits all of them."""

    def __init__(
        self,
        engine: Engine,
        router: Router,
        exchange: Exchange,
        activation: Activation,
        gate: Gate,
    ) -> None:
        self._activation = activation
        self._gate = gate
        self._awaits_founders = False
        self._engine = engine
        self._router = router
        self._exchange = exchange
        self.admits_all = True
        """False while commands must pass through ``admit``."""
        self.needs_setup = False
        """True while reads must pass through ``wait_for_setup``."""
        self._known_at_s: float | None = None
        self._setup_wanted = asyncio.Event()
        self._setup_progress = asyncio.Event()
        self._is_closed = False
        self._switch_waits: set[asyncio.Timeout] = set()

    def open(self) -> None:
        """Follow the reports of the other members from now on."""
        self._exchange.table.own["skipped"] = sorted(self._router.skipped)
        self._exchange.listeners.append(self._update)
        self._gate.listeners.append(self._update)
        self._update()
        self._awaits_founders = True

    def end_switch_waits(self) -> None:
        """Return commands that wait for a switch to their callers, so shutdown need not wait."""
        for wait in self._switch_waits:
            if not wait.expired():
                wait.reschedule(0)

    def close(self) -> None:
        """Let no call wait for setup commands any more."""
        self._is_closed = True
        self.update_setup()

    def _update(self) -> None:
        if self._awaits_founders and (self._router.used or not self._activation.lacks_releases()):
            self._awaits_founders = False
        must_wait = self.needs_setup or self._awaits_founders or not self._gate.is_settled
        is_uniform = self._exchange.uniform and not self._activation.obstacles()
        self.admits_all = is_uniform and not must_wait

    async def _wait_for_founders(self) -> None:
        """Wait briefly for a new group's initial members to connect.

        If all of them do, the group's first command can already activate their Raftyard release.
        """
        if self._awaits_founders and not self._router.used:
            await self._activation.wait_for_founders()
            self._awaits_founders = False
        self._update()

    async def admit(
        self, commands: Sequence[bytes], timeout_s: float
    ) -> tuple[dict[int, ConsensusError], float]:
        """Wait until commands may be logged. Return the errors by position, and the time left."""
        if not self._gate.is_settled:
            timeout_s = await self._wait_for_switch(timeout_s)
            if not self._gate.is_settled:
                refusal = SwitchUnderWay(self._gate.problem().text)
                return dict.fromkeys(range(len(commands)), refusal), timeout_s
            timeout_s = max(timeout_s, RETRY_S)
        is_large = sum(map(len, commands)) > LARGE_BYTES

        async def refusals() -> dict[int, ConsensusError]:
            return await outside_loop(is_large, self._refusals, commands)

        refused = await refusals()
        exchange, began_s = self._exchange, time.monotonic()
        if refused or not (exchange.known.is_set() or self._engine.status().leader is None):
            # Reports may be out of date, so a command is refused only after a further exchange.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s / 2):
                    await exchange.known.wait()
                    is_current = False
                    while not is_current and await refusals():
                        await exchange.refresh()
                        is_current = time.monotonic() > exchange.started_s + START_S
                        await asyncio.sleep(0 if is_current else RETRY_S)
            refused = await refusals()
            timeout_s = max(timeout_s / 2, timeout_s - (time.monotonic() - began_s))
        if self._awaits_founders and exchange.known.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s / 2):
                    await self._wait_for_founders()
        if self.needs_setup and len(refused) < len(commands):
            try:
                timeout_s = await self.wait_for_setup(timeout_s, ProposalDropped)
            except ProposalDropped as error:
                refused = {**dict.fromkeys(range(len(commands)), error), **refused}
        return refused, timeout_s

    async def _wait_for_switch(self, timeout_s: float) -> float:
        """Wait briefly for the member to accept commands again, and return the time left."""
        began_s = time.monotonic()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(timeout_s, SWITCH_S)) as wait:
                self._switch_waits.add(wait)
                try:
                    while not (self._gate.is_settled or self._is_closed):
                        await self._gate.wait_changed()
                finally:
                    self._switch_waits.remove(wait)
        return max(0.0, timeout_s - (time.monotonic() - began_s))

    def _refusals(self, commands: Sequence[bytes]) -> dict[int, ConsensusError]:
        """Return an error, by position, for each command that another program could not apply."""
        table, refused = self._exchange.table, dict[int, ConsensusError]()
        programs = {
            member: report["program"]
            for member, report in table.with_own_label().items()
            if report["program"] != table.own["program"] and not self._must_halt(report)
        }
        release = self._activation.next_release()
        must_decode = programs or not FULL_ARGUMENT_DEPTH.applies_in(release)
        for place, command in enumerate(commands if must_decode else ()):
            try:
                name, call = self._decode(command)
                if call:
                    call.check_depth(release)
                if name != CONSUMERS:
                    for member, lack in self._lacks(programs, name, call):
                        raise InvalidCommand(
                            f"the call was not logged, because the program of member {member} "
                            f"{lack}. Call it when all members run the same release"
                        )
            except InvalidCommand as error:
                refused[place] = error
        return refused

    def _must_halt(self, report: MemberReport) -> bool:
        """Return whether a member's program is missing a machine or version that the state needs.

        Say the state is at version 3, and c reports a program that knows only version 2. Then c
        halts whatever is logged next, so rejecting calls for its sake would not help.
        """
        router, program = self._router, report["program"]
        for name in router.used.copy():
            if name not in program:
                if "skipped" in report and name not in report["skipped"]:
                    return True
            elif (
                name in router.versions
                and program[name].get("version", 1) < router.versions[name].active
            ):
                return True
        return False

    def _lacks(
        self, programs: dict[str, Program], name: str, call: Call | None
    ) -> Iterator[tuple[str, str]]:
        """Yield each member that could not apply a call of the machine ``name``, with the reason.

        ``programs`` has the programs of the members to check, by member. A call of an on-disk
        machine may also need an optional feature that only some hosts have, such as one of
        SQLite's. This member is checked for those features too.
        """
        own = self._exchange.table.own["program"]
        for member, program in programs.items():
            if lack := missing_part(program, name, call) or misread_part(program, own, name, call):
                yield member, lack
        table, adapter = self._exchange.table, durable_adapters(self._router.adapters).get(name)
        if call and adapter:
            everyone = {**programs, table.node_id: table.own["program"]}
            for member, capability in missing_capabilities(everyone, name):
                if adapter.store.needs_capability(call.method, call.arguments, capability):
                    yield member, f"has no {capability}"

    def _decode(self, command: bytes) -> tuple[str, Call | None]:
        name, inner = self._router.route_logged(headers.split(command)[1])
        adapter, call = self._router.with_methods.get(name), None
        if adapter is not None:
            with contextlib.suppress(InvalidCommand):
                call = decode_call(inner)
            if call and call.tagged_text:
                call.arguments = call.decode_values(adapter.table.codec)
        return name, call

    def update_setup(self) -> None:
        """Recompute ``needs_setup``, and wake the tasks that propose or wait for setup commands."""
        needed = not self._is_closed and self._gate.is_settled and bool(self._setup_commands())
        if needed != self.needs_setup:
            self.needs_setup = needed
            self._update()
        self._setup_wanted.set()
        self._setup_progress.set()
        self._setup_progress = asyncio.Event()

    async def propose_setup(
        self, propose: Callable[[bytes], Awaitable[object]], catch_up: Callable[[], Awaitable[None]]
    ) -> None:
        """Propose setup commands until cancelled. Every member does; duplicates have no effect.

        ``catch_up`` applies all committed commands, or raises ``ReadFailed``.
        """
        await self._exchange.known.wait()
        await self._wait_for_founders()
        self._known_at_s = time.monotonic()
        while True:
            self.update_setup()
            self._setup_wanted.clear()
            if not self.needs_setup:
                await self._setup_wanted.wait()
                continue
            if (command := self._next_setup_command()) and self._knows_release():
                with contextlib.suppress(ReadFailed):
                    if is_activation(command):  # an old release could not replay a duplicate
                        await catch_up()
                    if command == self._next_setup_command():
                        await propose(command)
            if command == self._next_setup_command():
                await asyncio.sleep(RETRY_S)

    def _knows_release(self) -> bool:
        """Return whether this member can tell under which Raftyard release a migration must run.

        A follower that is missing a connection would not activate the release, and so an SQL script
        would run by the previous release's rules. It leaves the proposal to the leader.
        """
        is_leader = self._engine.status().leader == self._engine.node_id
        return is_leader or not self._activation.lacks_releases()

    async def wait_for_setup(self, timeout_s: float, error: type[ConsensusError]) -> float:
        """Wait for the setup commands that can be applied now; return the time that is left.

        Raises:
            error: they were not applied in time.
        """
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(timeout_s):
                while self.needs_setup and (self._awaits_reports() or self._next_setup_command()):
                    await self._setup_progress.wait()
        except TimeoutError:
            raise error(
                f"the migrations were not applied within {timeout_s:g} s: they take longer, or "
                "the group has no majority"
            ) from None
        return max(RETRY_S, timeout_s - round(time.monotonic() - began_s, 2))

    def _awaits_reports(self) -> bool:
        return self._known_at_s is None or time.monotonic() < self._known_at_s + REPORTS_S

    def _setup_commands(self, *, on_request: bool = False) -> list[bytes]:
        """Return the next setup command of each machine that needs one.

        A machine with data runs its SQL scripts first, and then activates its next version. A new
        machine does so in the opposite order. With ``on_request``, this includes versions that are
        otherwise activated only at an operator's request.
        """
        router, commands = self._router, []
        stores = durable_adapters(router.adapters)
        for name, versions in router.versions.items():
            # Checkpoints of release 0.2.0 do not record the use of a machine on disk.
            is_new = name not in router.used and not router.adapters[name].position().index
            activation = versions.pending_command(is_new=is_new, on_request=on_request)
            is_held = activation is None and versions.active < versions.declared
            scripts = stores[name].store.setup_commands() if name in stores and not is_held else []
            if not is_new and name in stores and _errors(stores[name].store.problems()):
                activation = None  # a script has failed, for example, and is no longer listed
            pending = [activation, *scripts] if is_new else [*scripts, activation]
            commands += [router.logged(name, each) for each in pending if each][:1]
        return commands

    def next_migrations(self) -> list[bytes]:
        """Return the next setup command of each machine, even if it waits for an operator."""
        return self._setup_commands(on_request=True)

    def next_migration(self) -> bytes | None:
        """Return the next setup command of a switch; None after the last, or after a failure."""
        commands = [] if self.has_failed() else self._setup_commands(on_request=True)
        return next(iter(commands), None)

    def needs_migration(self) -> bool:
        """Return whether the state lacks a script or a version of this member's program."""
        lacks_version = any(
            versions.active < versions.declared for versions in self._router.versions.values()
        )
        return lacks_version or self.has_failed() or bool(self._setup_commands(on_request=True))

    def has_failed(self) -> bool:
        """Return whether the next script or migration has failed since the member's start."""
        for adapter in durable_adapters(self._router.adapters).values():
            codes = [Problem.of(text).code for text in adapter.store.problems()]
            if Code.MIGRATION_FAILED in codes:
                return True
        return any(versions.problem() for versions in self._router.versions.values())

    async def activate(self, propose: Callable[[bytes], Awaitable[Any]]) -> None:
        """Propose all setup commands, also those that wait for an operator.

        Raises:
            InvalidCommand: a member lacks a version, or a migration or script has failed.
        """
        while commands := self._setup_commands(on_request=True):
            if silent := self._silent_members():
                raise InvalidCommand(f"the program of member {silent[0]} is not known: start it")
            if type(result := await propose(commands[0])) is ErrorResult:
                raise InvalidCommand(str(result.get("refused") or result["failed"]["error"]))
        for name, adapter in durable_adapters(self._router.adapters).items():
            versions = adapter.versions
            if versions.active < versions.declared and (
                problems := _errors(adapter.store.problems())
            ):
                raise InvalidCommand(f"{name} stays at version {versions.active}: {problems[0]}")

    def problem(self) -> Problem | None:
        """Return a warning that names the members for which a migration waits."""
        if not self.needs_setup or self._awaits_reports() or not (silent := self._silent_members()):
            return None
        if not any(map(is_migration, self._setup_commands())):
            return None
        return advised(
            Code.VERSION_WAITS,
            f"the activation of a machine's version waits for {', '.join(silent)}, whose "
            "program is not known",
            silent,
        )

    def _silent_members(self) -> list[str]:
        """Return the members that have never reported their programs."""
        programs = self._exchange.table.programs()
        return [each.id for each in self._engine.status().members if each.id not in programs]

    def _next_setup_command(self) -> bytes | None:
        """Return the first setup command that all members can apply."""
        for command in self._setup_commands():
            if not (
                self._refusals([command]) or (is_migration(command) and self._silent_members())
            ):
                return command
        return None


def _errors(problems: Iterable[str]) -> list[str]:
    return [problem for problem in problems if not Problem.of(problem).is_warning]
