"""Proxies: objects with the methods of a machine, whose calls go to the group."""

from __future__ import annotations

import abc
import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, NoReturn, TypeVar, cast

import attrs

from consensus.errors import InvalidCommand
from consensus.handle import propose_with_retries
from consensus.machines.machine_set import prefix_of
from consensus.machines.results import decode_result
from consensus.machines.signatures import Method, MethodTable
from consensus.methods import MethodMachine
from consensus.node.node import PROPOSE_TIMEOUT_S
from consensus.runtime.loopthread import check_may_block
from consensus.sync import BlockingCaller
from consensus.types import Caller, Consistency

Machine = TypeVar("Machine", bound=MethodMachine)
Arguments = dict[str, Any]


@attrs.frozen(slots=True)
class CallOptions:
    """How the calls of a proxy are made."""

    consistency: Consistency = attrs.field(converter=Consistency)
    timeout_s: float = attrs.field(validator=attrs.validators.gt(0))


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


class ProxyMethod:
    """One method of a proxy."""

    def __init__(
        self, machine: str, method: Method, channel: Channel, options: CallOptions
    ) -> None:
        self.__name__ = method.name
        self.__qualname__ = f"{machine}.{method.name}"
        self.__doc__ = method.function.__doc__
        parameters = list(method.signature.parameters.values())[1:]
        self.__signature__ = method.signature.replace(parameters=parameters)
        self._method = method
        self._channel = channel
        self._options = options

    def __call__(self, /, *args: Any, **named: Any) -> Any:
        return self._channel.call(self._method, self._bind(args, named), self._options)

    async def aio(self, /, *args: Any, **named: Any) -> Any:
        """Call the method without blocking the running event loop."""
        return await self._channel.call_async(self._method, self._bind(args, named), self._options)

    def _bind(self, args: tuple[Any, ...], named: Arguments) -> Arguments:
        try:
            return self._method.current_arguments(self._method.name_arguments(args, named))
        except InvalidCommand as error:
            raise InvalidCommand(f"{self.__qualname__}: {error}") from None


class _Proxy:
    """Base class of proxies. Each proxy has a class of its own, so that ``__len__`` works too."""

    _raftyard_target: tuple[type[MethodMachine], Channel, CallOptions]

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"{type(self).__name__} has no command or query {name!r}. The state of a replicated "
            "machine is read by methods with @query"
        )

    def __setattr__(self, name: str, value: Any) -> NoReturn:
        raise AttributeError(
            f"cannot set {name!r}: a replicated machine is changed by methods with @command"
        )

    def __repr__(self) -> str:
        return f"<proxy of {type(self).__name__}>"


def create_proxy(machine: type[Machine], channel: Channel, options: CallOptions) -> Machine:
    """Return an object with the commands and queries of ``machine``."""
    name = machine.__name__
    methods = {each.name: ProxyMethod(name, each, channel, options) for each in machine._methods}
    attributes = {**methods, "_raftyard_target": (machine, channel, options)}
    return cast(Machine, type(name, (_Proxy,), attributes)())


def proxy(
    caller: Caller | BlockingCaller,
    machine: type[Machine],
    name: str | None = None,
    *,
    consistency: Consistency = Consistency.LINEARIZABLE,
    timeout_s: float = PROPOSE_TIMEOUT_S,
) -> Machine:
    """Return a proxy that calls a machine through a client, node or session.

    Example::

        counter = proxy(SyncClient(["10.0.0.1:2379", "10.0.0.2:2379"]), Counter)
        counter.add(5)
        await counter.add.aio(5)

    Args:
        caller: a ``SyncClient`` or ``SyncNode``; or a ``Client``, ``Node`` or ``Session`` of the
            running event loop.
        machine: the machine's class.
        name: the machine's name if the group runs a ``MachineSet``.
        consistency: consistency of queries.
        timeout_s: how long a call may take with all retries, in seconds.
    """
    if not (isinstance(machine, type) and issubclass(machine, MethodMachine)):
        raise TypeError(f"machine must be a subclass of MethodMachine, not {machine!r}")
    if not hasattr(caller, "propose"):
        raise TypeError("caller must be a client, node or session; a Replica has replicate()")
    channel = _CallerChannel(caller, machine._methods, prefix_of(name) if name else b"")
    return create_proxy(machine, channel, CallOptions(consistency, timeout_s))


def with_options(
    proxy: Machine, *, consistency: Consistency | None = None, timeout_s: float | None = None
) -> Machine:
    """Return a proxy of the same machine with another consistency or timeout.

    Example::

        cached = with_options(counter, consistency=Consistency.SERIALIZABLE)
    """
    if not isinstance(proxy, _Proxy):
        raise TypeError("with_options takes the result of Replica.replicate() or proxy()")
    machine, channel, options = proxy._raftyard_target
    timeout_s = options.timeout_s if timeout_s is None else timeout_s
    options = CallOptions(consistency or options.consistency, timeout_s)
    return cast(Machine, create_proxy(machine, channel, options))


class _CallerChannel(Channel):
    """Calls through a ``Caller``, on the event loop to which it belongs."""

    def __init__(self, caller: Caller | BlockingCaller, table: MethodTable, prefix: bytes) -> None:
        self._caller = caller
        self._codec, self._table = table.codec, table
        self._prefix = prefix
        if not isinstance(caller, BlockingCaller):
            try:
                self._loop = asyncio.get_running_loop()
            except RuntimeError:
                raise TypeError(
                    f"create the proxy of a {type(caller).__name__} in a coroutine, "
                    "or use SyncClient or SyncNode"
                ) from None

    def call(self, method: Method, arguments: Arguments, options: CallOptions) -> Any:
        if isinstance(self._caller, BlockingCaller):
            return self._caller._thread.run(self._request(method, arguments, options))
        check_may_block(self._loop)
        request = self._request(method, arguments, options)
        return asyncio.run_coroutine_threadsafe(request, self._loop).result()

    def call_async(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> Awaitable[Any]:
        request = self._request(method, arguments, options)
        if isinstance(self._caller, BlockingCaller):
            return asyncio.wrap_future(self._caller._thread.submit(request))
        if asyncio.get_running_loop() is self._loop:
            return request
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(request, self._loop))

    def _request(
        self, method: Method, arguments: Arguments, options: CallOptions
    ) -> Coroutine[Any, Any, Any]:
        call = method.oldest_names(arguments)
        call.encode_result = True
        return self._send(method, self._prefix + call.encode(self._codec), options)

    async def _send(self, method: Method, request: bytes, options: CallOptions) -> Any:
        caller = self._caller._caller if isinstance(self._caller, BlockingCaller) else self._caller
        if method.mark.kind == "query":
            result = await caller.query(request, options.consistency, options.timeout_s)
        else:
            result = await propose_with_retries(caller, request, options.timeout_s)
        return decode_result(result, self._table)
