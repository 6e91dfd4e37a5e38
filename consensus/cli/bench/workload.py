"""Turns a method and its typed arguments into calls.

The calls take the path of a proxy's calls, which costs far less than HTTP. On that path the client
converts the arguments. It has only the names of their annotations, so it can convert to standard
types. Calls with other annotations use HTTP, where the member converts them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consensus.calls.dispatcher import PendingCommand, Target
from consensus.calls.options import CallOptions
from consensus.cli.bench.placeholders import PLACEHOLDER, expand
from consensus.cli.calls import json_request
from consensus.codec import ValueCodec
from consensus.errors import ConfigError
from consensus.machines.calls.arguments import Converter, standard_annotation
from consensus.machines.calls.encoding import Call
from consensus.machines.outcomes.results import raise_error
from consensus.remote.client import SyncClient
from consensus.remote.json_calls import parse_arguments, post_call


def find_method(client: SyncClient, name: str, timeout_s: float) -> dict[str, Any]:
    """Return the group's description of a method, or raise ``ConfigError``."""
    posting = post_call(client._operations, "/methods", {}, timeout_s)
    response = client._get_dispatcher().portal.run(posting, writes=False)
    methods: list[dict[str, Any]] = response["methods"]
    found = [method for method in methods if f".{method['method']}".endswith(f".{name}")]
    if len(found) != 1:
        names = ", ".join(method["method"] for method in found or methods)
        raise ConfigError(f"the group has no method {name!r}; it has {names or 'none'}")
    return found[0]


class Workload:
    """The calls of one method.

    Args:
        method: the result of ``find_method``.
        typed: the text of each argument, with its placeholders.
        convert: convert JSON objects to their annotations too.

    Raises:
        ConfigError: an argument is missing, unknown or malformed.
        InvalidCommand: an argument does not fit its annotation.
    """

    def __init__(
        self, method: Mapping[str, Any], typed: dict[str, str], options: CallOptions, convert: bool
    ) -> None:
        self.method: str = method["method"]
        self.is_command: bool = method["kind"] == "command"
        self.options = options
        machine, _, self._name = self.method.rpartition(".")
        self._target = Target.named(machine)
        self._typed = typed
        self._varying = {name: text for name, text in typed.items() if PLACEHOLDER.search(text)}
        self._converter = Converter(keeps_objects=not convert, is_typed=True)
        types = _types_of(method, typed)
        self._annotations = {name: standard_annotation(types[name]) for name in typed}
        self.uses_http = None in self._annotations.values()
        self._first_arguments = self._convert(typed | self._expand(0, 0))

    def unconverted(self) -> list[str]:
        """Return the arguments with JSON objects that stay dicts, although a class is annotated."""
        if not self._converter.keeps_objects:
            return []
        return [
            name
            for name, value in self._first_arguments.items()
            if self._annotations[name] is None and _has_object(value)
        ]

    def call(self, client: SyncClient, codec: ValueCodec, place: int, number: int) -> None:
        """Make one call as the client at ``place``, and raise the error in its result, if any."""
        expanded = self._expand(place, number)
        if self.uses_http:
            raise_error(self._post(client, self._typed | expanded))
        else:
            arguments = self._first_arguments | self._convert(expanded)
            request = Call(self._name, arguments, encode_result=True).encode(codec)
            raise_error(self._send(client, request))

    def _expand(self, place: int, number: int) -> dict[str, str]:
        return {name: expand(text, place, number) for name, text in self._varying.items()}

    def _convert(self, typed: dict[str, str]) -> dict[str, Any]:
        parsed = parse_arguments(typed)
        hints = {} if self.uses_http else self._annotations
        return self._converter.by_hints(self.method, hints, parsed["args"], parsed["spellings"])

    def _send(self, client: SyncClient, request: bytes) -> Any:
        dispatcher = client._get_dispatcher()
        if not self.is_command:
            return dispatcher.read_blocking(self._target, request, self.options)
        kind = (self._target, self.options.timeout_s, None)
        command = PendingCommand(dispatcher, kind, request, checked=False)
        dispatcher.replicate_blocking(command)
        return command.outcome().result

    def _post(self, client: SyncClient, typed: dict[str, str]) -> Any:
        request = json_request(self.method, typed, not self._converter.keeps_objects)
        if not self.is_command:
            request["consistency"] = self.options.consistency.value
        path = "/propose" if self.is_command else "/query"
        posting = post_call(client._operations, path, request, self.options.timeout_s)
        return client._get_dispatcher().portal.run(posting, writes=self.is_command)["result"]


def _has_object(value: Any) -> bool:
    return any(map(_has_object, value)) if isinstance(value, list) else isinstance(value, dict)


def _types_of(method: Mapping[str, Any], typed: Mapping[str, str]) -> dict[str, str]:
    """Check the names of the arguments, and return the annotation of each parameter as text."""
    types = {parameter["name"]: parameter["type"] for parameter in method["parameters"]}
    if unknown := typed.keys() - types.keys():
        known = ", ".join(types) or "none"
        raise ConfigError(f"{method['method']} has no parameter {min(unknown)!r}; it has {known}")
    for parameter in method["parameters"]:
        if parameter["required"] and parameter["name"] not in typed:
            raise ConfigError(f"{method['method']} needs the argument {parameter['name']}=VALUE")
    return types
