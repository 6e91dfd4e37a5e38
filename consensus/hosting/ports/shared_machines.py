"""Decides whether a forwarded call means the same machine in two members' programs.

A Python client chooses the prefix of a call from the machines of the member that it is connected
to. A call with a machine's name needs only that machine. A call without a name goes to the default
machine of whichever member serves it, so both members must have the same default. Otherwise a
command could change another machine that happens to have a method of that name.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import accumulate, pairwise
from typing import Any

from consensus.calls.links import Poll
from consensus.errors import InvalidCommand
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import prefix_of
from consensus.services.deduplication import headers
from consensus.services.events import consumers
from consensus.services.names import current_name, former_name


def default_names(router: Router) -> list[str]:
    """Return the default machine's name, and the name that it had as a program's only machine."""
    name = router.default()
    return [name, former_name(router, name)] if name else []


class SharedMachines:
    """The machines that ``router`` has in common with another member's program.

    Args:
        names: the other program's machines.
        other: its ``default_names``.
    """

    def __init__(self, router: Router, names: Collection[str], other: Sequence[str]) -> None:
        self._router = router
        self._names = names
        own = default_names(router)
        # Equal old names are not enough: any two machines of one class have them.
        self._has_same_default = bool(own and other) and (own[0] in other or other[0] in own)

    def can_serve(self, operation: str, fields: Sequence[Any], data: bytes) -> bool:
        """Return whether ``router`` can take an operation of the other member's client."""
        served = self._router.adapters
        try:
            addressed = self._addressed(operation, fields, data)
        except InvalidCommand:  # only the other program knows the machine
            return False
        return all(name in served if name else self._has_same_default for name in addressed)

    def _addressed(self, operation: str, fields: Sequence[Any], data: bytes) -> set[str]:
        """Return the machines that an operation names, with "" for a call that names none."""
        if operation == "poll":
            return {Poll(*fields).machine}
        if operation == "query":
            return {self._named_by_call(data)}
        bounds = pairwise(accumulate(fields[0], initial=0))
        return {self._named_by_command(data[start:end]) for start, end in bounds}

    def _named_by_command(self, command: bytes) -> str:
        _, command = headers.split(command)
        if not command.startswith(consumers.PREFIX):
            return self._named_by_call(command)
        call = consumers.decode_command(command.removeprefix(consumers.PREFIX))
        name: str = call.arguments["machine"]  # a consumer may still use the machine's old name
        return name if name in self._router.adapters else current_name(self._router, name) or name

    def _named_by_call(self, request: bytes) -> str:
        # The router of a single machine would mistake an unknown name for a part of the call.
        for name in self._names:
            if request.startswith(prefix_of(name)):
                return name
        name, inner = self._router.route_request(request)
        return "" if inner == request else name
