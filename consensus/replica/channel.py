"""Connects a proxy with a machine of the replica in the same process."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from consensus.errors import CommandFailed, SnapshotFailed, Stopped
from consensus.machines.machine_set import prefix_of
from consensus.machines.results import ErrorResult, raise_error
from consensus.machines.signatures import Method
from consensus.machines.values import SCALARS
from consensus.methods import MethodMachine
from consensus.proxies import Arguments, CallOptions, Channel
from consensus.replica.dispatcher import Dispatcher


class ReplicaChannel(Channel):
    """Calls the machine ``name``; ``dispatcher`` returns that of the started replica."""

    def __init__(
        self, name: str, machine: MethodMachine, dispatcher: Callable[[], Dispatcher]
    ) -> None:
        self._machine = machine
        self._codec = machine._methods.codec
        self._prefix = prefix_of(name)
        self._dispatcher = dispatcher
        self._own_check = type(machine).prepare_command is not MethodMachine.prepare_command
        self._verified: set[str] = set()
        """Commands after which the state could be written as a snapshot."""

    def call(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        dispatcher = self._dispatcher()
        if method.mark.kind == "query":
            return _unwrap(dispatcher.thread.run(self._query(method, arguments, options)))
        result = _unwrap(*dispatcher.propose(self._command(method, arguments), options.timeout_s))
        if method.name not in self._verified:
            with contextlib.suppress(Stopped):
                dispatcher.thread.run(self._verify_state(method))
        return result

    async def call_async(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        dispatcher = self._dispatcher()
        if method.mark.kind == "query":
            answer = dispatcher.thread.submit(self._query(method, arguments, options))
            return _unwrap(await asyncio.wrap_future(answer))
        command = self._command(method, arguments)
        result = _unwrap(*await dispatcher.propose_async(command, options.timeout_s))
        if method.name not in self._verified:
            with contextlib.suppress(Stopped):
                await asyncio.wrap_future(dispatcher.thread.submit(self._verify_state(method)))
        return result

    def _command(self, method: Method, arguments: Arguments) -> bytes:
        call = method.oldest_names(arguments)
        call.checked = True
        command = call.encode(self._codec)
        # The proxy has checked the signature; other values than scalars must also be decodable.
        if self._own_check or not SCALARS.issuperset(map(type, arguments.values())):
            command = self._machine.prepare_command(command)
        return self._prefix + command

    def _query(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> Coroutine[Any, Any, Any]:
        request = self._prefix + method.oldest_names(arguments).encode(self._codec)
        return self._dispatcher().node.query(request, options.consistency, options.timeout_s)

    async def _verify_state(self, method: Method) -> None:
        """Report an unsupported type in the state now, instead of at the first snapshot."""
        if method.name not in self._verified:
            try:
                check_state(self._machine)
            except TypeError as error:
                message = f"{method.name} was applied, but the state cannot be stored: {error}"
                raise CommandFailed("TypeError", message) from None
            self._verified.add(method.name)


def check_state(machine: MethodMachine) -> None:
    """Raise ``TypeError`` if the beginning of a snapshot cannot be written."""
    snapshot = machine.snapshot()
    try:
        next(snapshot.chunks(), None)
    except SnapshotFailed as error:
        raise TypeError(str(error)) from None
    finally:
        snapshot.release()


def _unwrap(result: Any, error: BaseException | None = None) -> Any:
    if error is not None:
        raise error
    if type(result) is ErrorResult:
        raise_error(result)
    return result
