"""Tells flow control which calls must not wait, and which methods are slow.

Calls are recognized by their logged bytes, which end with the name of the method. So the renewals
of HTTP callers count too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from itertools import repeat
from operator import itemgetter
from typing import Final

from consensus.errors import ConsensusError, InvalidCommand, SwitchUnderWay
from consensus.machines.commands.versions import is_activation
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import call_endings
from consensus.node.layer import CommandKinds
from consensus.node.window import APPLY_S, START
from consensus.services.deduplication import headers
from consensus.services.events.consumers import CONSUMERS
from consensus.services.gate import Gate

UNKNOWN_S: Final = APPLY_S / START
"""The assumed duration of a command that this member has not applied yet."""

_CONSUMER_RENEWAL: Final = call_endings("advance")
_CONSUMER_RELEASE: Final = call_endings("release")
_METHOD_KEYS: Final = repeat(b'"method":')
_end_of: Final = itemgetter(slice(-100, None))
_last_of: Final = itemgetter(2)


class CallKinds(CommandKinds):
    """The kinds of commands in a log whose commands can have headers and name a machine."""

    def __init__(self, router: Router, gate: Gate) -> None:
        self._router = router
        self._gate = gate
        self._methods: dict[bytes, _Duration] = {}
        """The commands of all machines, by the bytes after ``"method":`` in their calls."""
        for adapter in router.with_methods.values():
            for method in adapter.table:
                if method.mark.kind == "command":
                    for ending in call_endings(method.name, *method.mark.former_names):
                        duration = self._methods.setdefault(ending.partition(b":")[2], _Duration())
                        duration.methods.append((adapter, method.name))
        machines = [adapter.machine for adapter in router.adapters.values()]
        # A plain machine needs whole commands, which can end with any bytes.
        has_plain = len(router.with_methods) < len(machines)
        self._ordinary = tuple(
            ending
            for ending in (b'"method":' + key for key in self._methods if not has_plain)
            if not any(machine._raftyard_never_waits(ending) for machine in machines)
            and not (is_activation(ending) or ending in _CONSUMER_RENEWAL)
        )
        """The ends of calls that wait whichever machine they are for, and so need no routing."""

    def never_waits(self, command: bytes) -> bool:
        if command.endswith(self._ordinary):
            return False
        name, call = self._route(command)
        if (adapter := self._router.adapters.get(name)) is None:
            return name == CONSUMERS and call.endswith(_CONSUMER_RENEWAL)
        return adapter.machine._raftyard_never_waits(call) or is_activation(call)

    def is_never_shed(self, command: bytes) -> bool:
        name, call = self._route(command)
        if (adapter := self._router.adapters.get(name)) is None:
            return name == CONSUMERS and call.endswith(_CONSUMER_RELEASE)
        return bool(adapter.machine._raftyard_is_never_shed(call))

    def _route(self, command: bytes) -> tuple[str, bytes]:
        try:
            return self._router.route_logged(headers.split(command)[1])
        except InvalidCommand:  # a caller of ``propose_batch`` has not checked it
            return "", b""

    def expected_s(self, commands: Collection[bytes]) -> float:
        """Add up the recent durations of the called methods.

        The window learns the cost of commands only when it has applied them. If many cheap calls
        have opened it, a burst of calls to a slow method would fit into it completely. This runs
        for each command under load, so its loops over the commands are those of builtins.
        """
        ends = map(bytes.rpartition, map(_end_of, commands), _METHOD_KEYS)
        seconds = 0.0
        for key, calls in Counter(map(_last_of, ends)).items():
            if duration := self._methods.get(key):
                seconds += calls * duration.recent_s()
        return seconds

    def obstacle(self) -> ConsensusError | None:
        """A member logs commands only while it runs its group's program."""
        return None if self._gate.is_settled else SwitchUnderWay(self._gate.problem().text)


class _Duration:
    """How long the commands with one name have taken recently, in any machine."""

    def __init__(self) -> None:
        self.methods: list[tuple[MethodAdapter, str]] = []
        self._calls, self._seconds = 0, 0.0
        self._recent_s = UNKNOWN_S

    def recent_s(self) -> float:
        """Return the mean of the calls since the previous estimate, because arguments change."""
        calls, seconds = 0, 0.0
        for adapter, method in self.methods:
            if stats := adapter.stats.get(method):
                calls, seconds = calls + stats.calls, seconds + stats.seconds
        if calls > self._calls:
            self._recent_s = (seconds - self._seconds) / (calls - self._calls)
            self._calls, self._seconds = calls, seconds
        return self._recent_s
