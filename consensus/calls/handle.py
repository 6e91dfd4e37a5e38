"""Calls the methods of a replicated ``MethodMachine``."""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Awaitable, Callable
from typing import Any

from consensus.calls.callers import AnyCaller, dispatcher_getter
from consensus.calls.channels import Arguments, MachineChannel, Values
from consensus.calls.options import CallOptions
from consensus.calls.proxies import target_of
from consensus.calls.retries import Retry
from consensus.machines.calls.encoding import decode_call
from consensus.machines.calls.signatures import Method
from consensus.machines.method_machine import MethodMachine
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S
from consensus.types import Caller, Consistency


class _JsonChannel(MachineChannel):
    """The channel of a ``Handle``: what JSON can encode travels as JSON, tuples as lists."""

    def encode(
        self, method: Method, args: Values, named: Arguments, options: CallOptions
    ) -> tuple[bytes, bool]:
        request = self.machine._raftyard_methods.encode(
            method.name, method.name_arguments(args, named)
        )
        if self.dispatcher().route.is_remote:
            call = decode_call(request)
            if call.tagged_text:
                return super().encode(method, args, named, options)
            call.encode_result = call.encode_exception = True
            request = call.encode(None)
        return request, False

    def decode(self, result: Any, options: CallOptions) -> Any:
        value = super().decode(result, options)
        if self.dispatcher().route.is_remote:
            with contextlib.suppress(TypeError, ValueError):
                return json.loads(json.dumps(value))
        return value


class Handle:
    """The commands and queries of a replicated machine as coroutines, without static types.

    This class is kept for existing programs. In new code, use ``proxy``, which is typed and also
    supports blocking calls. Arguments are passed as described in ``MethodMachine.encode``, and
    calls are retried in the same way as with a proxy.

    Args:
        caller: a ``Node``, ``Client``, ``Session``, ``SyncNode`` or ``SyncClient``.
        machine: the machine's class.
        consistency: the consistency level for queries.
        timeout_s: the timeout for a call in seconds, including all retries.

    Raises (by each method, besides the errors of ``Node.propose`` and ``Node.query``):
        AttributeError: the machine has no such command or query.
        TypeError: the arguments do not match the method, or have an unsupported type.
        Refused: the command or query was refused; the message says why.
        CommandFailed: the command raised an exception. Changes that it made before raising are
            kept.
    """

    def __init__(
        self,
        caller: AnyCaller,
        machine: type[MethodMachine],
        *,
        consistency: Consistency | str = Consistency.LINEARIZABLE,
        timeout_s: float = PROPOSE_TIMEOUT_S,
    ) -> None:
        self._machine = machine
        self._channel = _JsonChannel(machine, target_of(machine), dispatcher_getter(caller))
        self._options = CallOptions(consistency, timeout_s)

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        found = self._machine._raftyard_methods.get(method)
        if found is None:
            raise AttributeError(f"{self._machine.__name__} has no command or query {method!r}")
        return functools.partial(self._call, found)

    async def _call(self, method: Method, /, *args: Any, **named: Any) -> Any:
        return await self._channel.invoke_async(method, args, named, self._options)


async def propose_with_retries(caller: Caller, command: bytes, timeout_s: float) -> Any:
    """Propose a command and return its result, retrying while it was definitely not applied."""
    return (await Retry(timeout_s).run(functools.partial(caller.propose, command))).result
