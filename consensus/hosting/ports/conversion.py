"""The field ``"convert"`` of calls over HTTP, and the description of the methods for forms."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from consensus.backup.untagged import loads_untagged
from consensus.errors import InvalidCommand
from consensus.group.node import Node
from consensus.hosting.ports.routing import Request
from consensus.machines.calls.arguments import Converter, describe_method, unconverted_records
from consensus.machines.calls.encoding import Call, decode_call, prefix_of
from consensus.machines.calls.signatures import Method, MethodTable
from consensus.machines.outcomes.results import ErrorResult
from consensus.remote import wire
from consensus.runtime.reasons import UNCONVERTED_DICT


class CallConversion:
    """Converts the arguments and the result of one request, if the request asks for that.

    Raises:
        BadRequest: a field of the request has another type than it should.
    """

    def __init__(self, node: Node, request: Request) -> None:
        self._node = node
        self._is_wanted = request.get("convert", False)
        self._converter = Converter(
            keeps_objects=request.get("keep_objects") is True, is_typed="spellings" in request
        )
        self._warnings = request.warnings
        self._refuses_dicts = request.get("refuse_dicts") is True
        self._has_json_arguments = "args" in request and "convert" not in request
        self._spellings = request.get("spellings", {})
        self._table: MethodTable | None = None
        if type(self._is_wanted) is not bool or type(self._spellings) is not dict:
            raise wire.BadRequest("'convert' must be true or false, and 'spellings' an object")

    def call(self, request: bytes) -> bytes:
        """Return a call with converted arguments. Other requests are left to the machine.

        Raises:
            InvalidCommand: an argument cannot be converted.
        """
        # The call and its arguments are two objects; only a further object can need a warning.
        if not (self._is_wanted or (self._has_json_arguments and request.count(b"{") > 2)):
            return request
        try:
            call = decode_call(request)
            adapter, _ = self._node.group.machine.route_query(request)
        except InvalidCommand:
            return request
        machine, _, name = call.method.rpartition(".")
        table = _table_of(adapter.machine)
        self._table = table if self._is_wanted else None
        if table is None or call.tagged_text or (method := table.get(name)) is None:
            return request
        if self._converter.keeps_objects or not self._is_wanted:
            self._warn_of_records(method, call)
        if not self._is_wanted:
            return request
        arguments = self._converter.arguments(method, call.arguments, self._spellings)
        try:
            converted = Call(name, arguments).encode(table.codec)
        except TypeError as error:
            raise InvalidCommand(f"{name}: {error}") from None
        return prefix_of(machine) + converted if machine else converted

    def _warn_of_records(self, method: Method, call: Call) -> None:
        remedy = "--convert" if self._is_wanted else '"convert": true'
        for name in unconverted_records(method, call.arguments):
            if self._refuses_dicts:
                refusal = InvalidCommand(
                    f"{method.name} would receive an unchecked dict in {name!r}, whose annotation "
                    f"names a class. Add {remedy} to pass an object of that class"
                )
                refusal.reason = UNCONVERTED_DICT
                raise refusal
            self._warnings.append(
                f"{method.name} has received an unchecked dict in {name!r}, whose annotation "
                f"names a class. Add {remedy} to pass an object of that class"
            )

    def result(self, result: Any, *, allow_nan: bool) -> Any:
        """Return a result as JSON; after a conversion without the names of its types."""
        encoded = wire.encode_result(result, allow_nan=allow_nan)
        if self._table and encoded is not result and not isinstance(result, bytes | ErrorResult):
            with suppress(TypeError, ValueError, RecursionError):
                codec = self._table.codec
                return wire.encode_result(loads_untagged(codec.dumps(result), codec))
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
