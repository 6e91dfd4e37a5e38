"""Answers short queries in the thread of their caller.

Such an attempt ends with an answer or with nothing. The member then runs the query as usual, so
that errors, timeouts and large results have one implementation.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from consensus.machines.adapter import Adapter
from consensus.machines.codec import SCALARS
from consensus.machines.durable import DurableAdapter
from consensus.machines.large import is_large
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.results import copy_result, encoded_result

Answer = tuple[Any] | tuple[()]
"""The answer to a query, or nothing."""


def begin_quick_query(adapter: Adapter, request: bytes) -> Answer | Callable[[], Answer] | None:
    """Run a query while the event loop pauses; return None if it must run as usual.

    For a machine on disk, return the function that runs the query while the loop continues.
    """
    if not isinstance(adapter, MethodAdapter) or adapter.own.query or adapter.observer.run_query:
        return None
    method, call, arguments = adapter.resolve_query(request)
    codec = adapter.table.codec

    def run() -> Answer:
        result = method.body(adapter.machine, **arguments)
        if type(result) not in SCALARS and not is_stored and is_large(result):
            return ()
        return (encoded_result(result, codec) if call.encode_result else copy_result(result),)

    if is_stored := isinstance(adapter, DurableAdapter):
        in_scope = adapter.store.quick_query(method.function)
        run_query = partial(MethodAdapter.run_query, adapter)
        return None if in_scope is None else partial(_attempt, run_query, partial(in_scope, run))
    # After an interrupt, nobody would remove the keys that the query has added to a defaultdict.
    if adapter.is_durable or codec.classes.has_defaults:
        return None
    return _attempt(adapter.run_query, run)


def _attempt(run_query: Callable[[Any], Answer], run: Callable[[], Any]) -> Answer:
    try:
        return run_query(run) or ()
    except KeyboardInterrupt:
        raise
    except BaseException:
        return ()
