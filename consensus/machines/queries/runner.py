"""Runs the queries of a method machine, in the thread that calls ``QueryRunner.answer``."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Hashable
from contextvars import Context
from time import perf_counter
from typing import TYPE_CHECKING, Any

import attrs

from consensus.codec.current import WATCHED
from consensus.errors import ConsensusError, InvalidCommand, Refused
from consensus.machines.outcomes.results import (
    copy_result,
    encoded_result,
    invalid_call_result,
    refusal_result,
)
from consensus.machines.queries.lookups import default_sizes, undo_defaults
from consensus.machines.running import RunningCall
from consensus.machines.signatures.encoding import FORMS_MAX, Call, decode_call, split_call
from consensus.machines.signatures.signatures import Method
from consensus.machines.signatures.slow_calls import SLOW_CALL_S

if TYPE_CHECKING:
    from consensus.machines.method_adapter import MethodAdapter

RunQuery = Callable[[Method, Callable[[], Any]], Any]


class QueryRunner:
    """The queries of one machine."""

    def __init__(self, adapter: MethodAdapter) -> None:
        self._adapter = adapter
        self._forms: dict[Hashable, tuple[Method, Call]] = {}
        """Requests that match their method as they are; see ``split_call``."""

    def answer(self, request: bytes, runner: RunQuery | None = None) -> Any:
        """Return the answer to a query. ``runner`` calls its method, if it is given."""
        adapter, began_s = self._adapter, perf_counter()
        try:
            method, call, arguments = self.resolve(request)
        except InvalidCommand as error:
            return invalid_call_result(str(error))
        run = functools.partial(method.body, adapter.machine, **arguments)
        if check := adapter.observer.run_query:
            run = functools.partial(check, method, run)
        if runner:
            run = functools.partial(runner, method, run)
        codec = adapter.table.codec
        may_add_keys = codec.classes.has_defaults and not adapter.is_durable
        sizes = default_sizes(adapter.machine, codec, arguments) if may_add_keys else []
        try:
            copy = (
                functools.partial(encoded_result, codec=codec)
                if call.encode_result
                else copy_result
            )
            return self.run(lambda: copy(run()))
        except SystemExit as error:  # it would end the member's event loop
            raise RuntimeError("a query called sys.exit()") from error
        except (asyncio.CancelledError, GeneratorExit) as error:  # they would end the caller's task
            raise RuntimeError(f"a query raised {type(error).__name__}") from error
        except InvalidCommand as error:
            return refusal_result(str(error))
        except ConsensusError:
            raise
        except Exception as error:
            if isinstance(error, Refused) or (call.encode_result and call.encode_exception):
                return adapter.exception_result(error, call)
            raise
        finally:
            if sizes:
                undo_defaults(sizes)
            if (took_s := perf_counter() - began_s) > SLOW_CALL_S:
                adapter.slow_calls.add(method, took_s)

    def resolve(self, request: bytes) -> tuple[Method, Call, dict[str, Any]]:
        """Return the method, call and arguments of a query; raise ``InvalidCommand`` if wrong."""
        arguments, form = split_call(request)
        if known := self._forms.get(form):
            return *known, arguments
        call = decode_call(request)
        method, arguments = self._adapter.table.resolve(call, "query")
        is_plain = form and not call.defaults and arguments.keys() == call.arguments.keys()
        if is_plain and len(self._forms) < FORMS_MAX and call.encode(None) == request:
            self._forms[form] = method, attrs.evolve(call, arguments={}, arguments_text="")
        return method, call, arguments

    def run(self, run: Callable[[], Any]) -> Any:
        """Call a function that only reads the state."""
        adapter = self._adapter
        now_ms = adapter.clock_ms if adapter.context else functools.partial(int, adapter.clock_ms())
        running = RunningCall(adapter.machine, now_ms, adapter.time)
        if (watched := WATCHED.get()) is not None:
            running.reads = {}
            watched.append(running)
        return Context().run(running.run, run)
