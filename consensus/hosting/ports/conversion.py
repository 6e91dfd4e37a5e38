"""Converts the arguments and results of JSON calls, and describes the methods for forms."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import is_
from typing import Any, Final

from consensus.backup.untagged import loads_untagged
from consensus.client import wire
from consensus.errors import CommandTooLarge, InvalidCommand, ProposalDropped, ReadFailed
from consensus.hosting.ports.routing import Request
from consensus.machines.outcomes.results import ErrorResult
from consensus.machines.signatures.arguments import Converter, describe_method
from consensus.machines.signatures.encoding import Call, decode_call, prefix_of
from consensus.machines.signatures.signatures import MethodTable
from consensus.member.node import Node
from consensus.runtime.behaviours import CONVERTED_JSON
from consensus.types import Consistency

OTHER_FIELDS_BYTES: Final = 64 << 10
"""How much of a body may be fields that do not become part of the command."""


class CallConversion:
    """Converts the arguments and the result of one request.

    A request with ``method`` is JSON, and so is one with ``command`` and ``convert``, which the
    command line sends. Any other ``command`` is from a Python client or for a low-level machine.

    Until the group activates ``CONVERTED_JSON``, the fields ``convert`` and ``keep_objects``
    decide, as they do on the members of release 0.12.

    Raises:
        BadRequest: a field of the request has another type than it should.
    """

    def __init__(self, node: Node, request: Request) -> None:
        self._node = node
        self._request = request
        self._is_wanted = request.get("convert", False)
        self._keeps_objects = request.get("keep_objects") is True
        self._spellings = request.get("spellings")
        request.known_fields.add("refuse_dicts")  # the command line of release 0.12 sends it
        self._table: MethodTable | None = None
        spellings = {} if self._spellings is None else self._spellings
        are_texts = type(spellings) is dict and all(type(it) is str for it in spellings.values())
        if type(self._is_wanted) is not bool or not are_texts:
            raise wire.BadRequest(
                "'convert' must be true or false, and 'spellings' an object of strings"
            )

    async def call(self, command: bytes, timeout_s: float, *, writes: bool) -> bytes:
        """Return a call with converted arguments. Other requests are left to the machine.

        Raises:
            InvalidCommand: an argument cannot be converted.
            ProposalDropped, ReadFailed: this member cannot find out which release is active.
        """
        request = self._request
        if isinstance(request.get("command"), str) and not self._is_wanted:
            return command
        if not self._is_active() and (self._keeps_objects or not self._is_wanted):
            with suppress(InvalidCommand):
                if await request.convert(self._convert, command) is command:
                    return command
            if writes or wire.decode_consistency(request) is Consistency.LINEARIZABLE:
                await self._catch_up(timeout_s, ProposalDropped if writes else ReadFailed)
            if not self._is_active():
                convert = partial(self._convert, keeps_objects=True)
                return await request.convert(convert, command) if self._is_wanted else command
        return await request.convert(self._convert, command)

    def _is_active(self) -> bool:
        return CONVERTED_JSON.applies_in(self._node.group.activation.next_release())

    async def _catch_up(self, timeout_s: float, error_class: type[Exception]) -> None:
        """Learn the active release, which a member that has just started does not know yet.

        Without this, such a member would log an unconverted key in a group that converts keys.
        """
        try:
            await self._node.read_index(timeout_s)
        except ReadFailed as error:
            raise error_class(str(error)) from None
        await self._node.group.activation.wait_for_founders()

    def _convert(self, command: bytes, keeps_objects: bool = False) -> bytes:
        """Return ``command`` itself if no argument changes."""
        try:
            call = self._decode(command)
            adapter, _ = self._node.group.machine.route_query(command)
        except InvalidCommand:
            return command
        machine, _, name = call.method.rpartition(".")
        self._table = table = _table_of(adapter.machine)
        if table is None or call.tagged_text or (method := table.get(name)) is None:
            return command
        converter = Converter(self._spellings, self._request.body, keeps_objects)
        arguments = converter.arguments(method, call.arguments)
        if all(map(is_, arguments.values(), call.arguments.values())):
            return command
        try:
            converted = Call(name, arguments).encode(table.codec)
        except TypeError as error:
            raise InvalidCommand(f"{name}: {error}") from None
        return prefix_of(machine) + converted if machine else converted

    def _decode(self, command: bytes) -> Call:
        """Return the request's call. It is parsed again only to sort the keys of its objects."""
        request = self._request
        if isinstance(request.get("command"), str) or command.count(b"{") > 2:
            return decode_call(command)
        return Call(request["method"], dict(sorted(request.get("args", {}).items())))

    def result_encoder(self, *, allow_nan: bool) -> Callable[[Any], Any]:
        """Return a function that any thread can call to get a result as JSON."""
        table = self._table if self._is_wanted or self._is_active() else None
        return partial(_json_of, table, allow_nan)


def check_call_size(body: bytearray, bytes_max: int) -> None:
    """Raise ``CommandTooLarge`` for a JSON call that cannot fit, because parsing it takes seconds.

    The command has neither the body's white space nor its escapes, each of which can save five
    bytes. Base64 in ``command`` is quick to parse. The node checks the exact size of what passes.
    """
    body_bytes_max = bytes_max + OTHER_FIELDS_BYTES
    if len(body) <= body_bytes_max or b'"command"' in body:
        return
    least_bytes = len(body.translate(None, b" \t\r\n")) - 5 * body.count(b"\\")
    if least_bytes > body_bytes_max:
        raise CommandTooLarge(
            f"a call of {len(body)} bytes was not logged: at most {bytes_max} are allowed"
        )


def _json_of(table: MethodTable | None, allow_nan: bool, result: Any) -> Any:
    """Return a result as JSON; with its machine's ``table``, without the names of its types."""
    encoded = wire.encode_result(result, allow_nan=allow_nan)
    if table and encoded is not result and not isinstance(result, bytes | bytearray | ErrorResult):
        with suppress(TypeError, ValueError, RecursionError):
            return wire.encode_result(loads_untagged(table.codec.dumps(result), table.codec))
    return encoded


def describe_methods(machine: Any) -> list[dict[str, Any]]:
    """Return the commands and queries of a machine or set, with the names for calling them."""
    machines = getattr(machine, "machines", {}) if _table_of(machine) is None else {"": machine}
    return [
        {"method": f"{name}.{method.name}" if name else method.name, **describe_method(method)}
        for name, each in machines.items()
        for method in _table_of(each) or ()
    ]


def _table_of(machine: Any) -> MethodTable | None:
    return getattr(machine, "_raftyard_methods", None)
