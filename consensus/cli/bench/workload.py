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
from consensus.client.client import SyncClient
from consensus.client.json_calls import parse_arguments, post_call, raised_by, typed_request
from consensus.codec import ValueCodec
from consensus.errors import ConfigError
from consensus.machines.outcomes.results import raise_error
from consensus.machines.signatures.arguments import Converter, standard_annotation
from consensus.machines.signatures.encoding import Call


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

    Raises:
        ConfigError: an argument is missing, unknown or malformed.
        InvalidCommand: an argument does not fit its annotation.
    """

    def __init__(
        self, method: Mapping[str, Any], typed: dict[str, str], options: CallOptions
    ) -> None:
        self.method: str = method["method"]
        self.is_command: bool = method["kind"] == "command"
        self.options = options
        machine, _, self._name = self.method.rpartition(".")
        self._target = Target.named(machine)
        self._typed = typed
        self._varying = {name: text for name, text in typed.items() if PLACEHOLDER.search(text)}
        types = _types_of(method, typed)
        self._annotations = {name: standard_annotation(types[name]) for name in typed}
        self.uses_http = None in self._annotations.values()
        self._first_arguments = self._convert(typed | self._expand(0, 0))

    def call(self, client: SyncClient, codec: ValueCodec, place: int, number: int) -> None:
        """Make one call as the client at ``place``, and raise the error in its result, if any."""
        expanded = self._expand(place, number)
        if self.uses_http:
            if raised_by(response := self._post(client, self._typed | expanded)):
                raise_error(response["result"])
        else:
            arguments = self._first_arguments | self._convert(expanded)
            request = Call(self._name, arguments, encode_result=True).encode(codec)
            raise_error(self._send(client, request))

    def _expand(self, place: int, number: int) -> dict[str, str]:
        return {name: expand(text, place, number) for name, text in self._varying.items()}

    def _convert(self, typed: dict[str, str]) -> dict[str, Any]:
        parsed = parse_arguments(typed)
        if self.uses_http:
            return {}
        return Converter(parsed["spellings"]).by_hints(
            self.method, self._annotations, parsed["args"]
        )

    def _send(self, client: SyncClient, request: bytes) -> Any:
        dispatcher = client._get_dispatcher()
        if not self.is_command:
            return dispatcher.read_blocking(self._target, request, self.options)
        kind = (self._target, self.options.timeout_s, None)
        command = PendingCommand(dispatcher, kind, request, checked=False)
        dispatcher.replicate_blocking(command)
        return command.outcome().result

    def _post(self, client: SyncClient, typed: dict[str, str]) -> dict[str, Any]:
        request = typed_request(self.method, typed)
        if not self.is_command:
            request["consistency"] = self.options.consistency.value
        path = "/propose" if self.is_command else "/query"
        posting = post_call(client._operations, path, request, self.options.timeout_s)
        return client._get_dispatcher().portal.run(posting, writes=self.is_command)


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
