"""Encodes the calls of one machine and decodes their results."""

from __future__ import annotations

import abc
import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import Any

from consensus.calls.dispatcher import Command, Dispatcher, Target
from consensus.calls.options import CallOptions
from consensus.calls.polls import Poll
from consensus.calls.streams import Stream
from consensus.errors import Unsupported
from consensus.machines.calls import decode_call
from consensus.machines.codec import SCALARS
from consensus.machines.method_machine import MethodMachine
from consensus.machines.results import ErrorResult, decode_result
from consensus.machines.signatures import Method
from consensus.types import Consistency

Arguments = dict[str, Any]


class Channel(abc.ABC):
    """Takes the calls of one machine to its group and returns their results."""

    @abc.abstractmethod
    def call(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        """Call a method and block until its result is known."""

    @abc.abstractmethod
    def call_async(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> Awaitable[Any]:
        """Call a method from the running event loop."""

    def watch(self, method: Method, arguments: Arguments, options: CallOptions) -> Stream[Any]:
        """Return the result of a query and each changed result."""
        raise Unsupported(f"a {type(self).__name__} has no watches")


class MachineChannel(Channel):
    """The channel to a machine through a dispatcher.

    Args:
        machine: the machine's class.
        target: its name.
        dispatcher: returns the dispatcher of each call.
        own_member: the member runs exactly this class in this process. It need not check simple
            calls again, and results are copied instead of encoded.
    """

    def __init__(
        self,
        machine: type[MethodMachine],
        target: Target,
        dispatcher: Callable[[], Dispatcher],
        *,
        own_member: bool = False,
    ) -> None:
        self.machine = machine
        self.target = target
        self.dispatcher = dispatcher
        self._own_member = own_member
        self._checks = own_member and machine.prepare_command is MethodMachine.prepare_command

    def call(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        dispatcher = self.dispatcher()
        request, checked = self.encode(method, arguments, options)
        if method.mark.kind == "query":
            result = dispatcher.portal.run(
                dispatcher.read(self.target, request, options), writes=False
            )
        else:
            kind = self.target, options.timeout_s, options.idempotency_key
            dispatcher.portal.wait(command := Command(dispatcher, kind, request, checked))
            result = command.outcome().result
        return self.decode(result, options)

    async def call_async(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        dispatcher = self.dispatcher()
        request, checked = self.encode(method, arguments, options)
        if method.mark.kind == "query":
            result = await dispatcher.portal.run_async(
                dispatcher.read(self.target, request, options), writes=False
            )
        else:
            kind = self.target, options.timeout_s, options.idempotency_key
            await dispatcher.portal.wait_async(
                command := Command(dispatcher, kind, request, checked)
            )
            result = command.outcome().result
        return self.decode(result, options)

    def watch(self, method: Method, arguments: Arguments, options: CallOptions) -> Stream[Any]:
        call, table = method.oldest_names(arguments), self.machine._methods
        call.encode_result = True
        poll = Poll("query", request=call.encode(table.codec))
        return self.subscribe(poll, options, lambda result: decode_result(result, table))

    def subscribe(
        self, poll: Poll, options: CallOptions, decode: Callable[[Any], Any]
    ) -> Stream[Any]:
        """Return the decoded items of a subscription to this machine."""
        poll = poll._replace(linearizable=options.consistency is Consistency.LINEARIZABLE)
        return Stream(self.dispatcher, self.target, poll, options.timeout_s, decode)

    def encode(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> tuple[bytes, bool]:
        """Return a call as bytes, and whether it can be logged as it is."""
        # The result of a call with a key may be returned to a caller in another process.
        as_text = not self._own_member or options.idempotency_key is not None
        if self._checks and not as_text and method.mark.kind == "command":
            call = method.logged_call(arguments)
            if SCALARS.issuperset(map(type, call.arguments.values())):  # others must be decodable
                return call.encode(None), True
        call = method.oldest_names(arguments)
        call.encode_result = as_text
        return call.encode(self.machine._methods.codec), False

    def decode(self, result: Any, options: CallOptions) -> Any:
        """Return the value of a result, or raise the exception for which it stands."""
        if self._own_member and options.idempotency_key is None and type(result) is not ErrorResult:
            return result
        return decode_result(result, self.machine._methods)


class JsonChannel(MachineChannel):
    """The channel of a ``Handle``: what JSON can encode travels as JSON, tuples as lists."""

    def encode(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> tuple[bytes, bool]:
        request = self.machine._methods.encode(method.name, arguments)
        if self.dispatcher().route.is_remote:
            call = decode_call(request)
            if call.tagged_text:
                return super().encode(method, arguments, options)
            call.encode_result = call.encode_exception = True
            request = call.encode(None)
        return request, False

    def decode(self, result: Any, options: CallOptions) -> Any:
        value = super().decode(result, options)
        if self.dispatcher().route.is_remote:
            with contextlib.suppress(TypeError, ValueError):
                return json.loads(json.dumps(value))
        return value
