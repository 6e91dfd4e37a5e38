"""Finds the calls that need a higher right than the route or operation that carries them."""

from __future__ import annotations

import re
from typing import Any, Final

from consensus.errors import InvalidCommand
from consensus.machines.commands import versions
from consensus.machines.signatures.encoding import decode_call
from consensus.member.node import Node
from consensus.runtime.security.rights import Right, require
from consensus.services.events.consumers import PREFIX as CONSUMERS_PREFIX

_TO_A_SERVICE: Final = re.compile(rb"\$\w+ ")
"""The beginning of an entry that the group applies itself, such as one of its clock."""
_METHOD_AT_END: Final = re.compile(rb',"method":"(\w+)"\}\Z')
"""Of several equal keys the last one counts, so this finds the method without parsing the call."""
_END_BYTES: Final = 300


def check_command(node: Node, command: bytes, held: Right) -> None:
    """Raise ``PermissionDenied`` for an entry of the framework, unless ``held`` is ``ADMIN``.

    Applications need only the entries of consumers. The node refuses the votes of every client. A
    machine names its own setup commands, which end in a number, with ``_raftyard_setup_prefix``.
    """
    if held is Right.ADMIN:
        return
    command = node.group.attachment.split_headers(command)[1]
    if command.startswith(CONSUMERS_PREFIX):
        return
    if _TO_A_SERVICE.match(command):
        require(Right.ADMIN, held, "an entry of the framework")
    machine, method = _addressed(node, command)
    prefixes = versions.PREFIX, getattr(machine, "_raftyard_setup_prefix", None)
    if method.rstrip("0123456789") in prefixes:
        require(Right.ADMIN, held, f"the command {method}")


def check_query(node: Node, request: bytes, held: Right) -> None:
    """Raise ``PermissionDenied`` for a query that writes, if ``held`` allows only queries.

    A machine lists such queries in ``_raftyard_writing_queries``.
    """
    if held < Right.CALL:
        machine, method = _addressed(node, request)
        if method in getattr(machine, "_raftyard_writing_queries", ()):
            require(Right.CALL, held, f"the query {method}")


def _addressed(node: Node, request: bytes) -> tuple[type[Any] | None, str]:
    """Return the class of the machine and the method that a request calls, if it is a call."""
    try:
        adapter, call = node.group.machine.route_query(request)
        at_end = _METHOD_AT_END.search(call[-_END_BYTES:])
        return type(adapter.machine), at_end[1].decode() if at_end else decode_call(call).method
    except InvalidCommand:
        return None, ""
