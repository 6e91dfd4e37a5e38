"""Answers short queries in the thread of their caller.

Such an attempt ends with an answer or with nothing. The member then runs the query as usual, so
that errors, timeouts and large results have one implementation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from consensus.machines.adapter import Adapter
from consensus.machines.codec import SCALARS
from consensus.machines.durable import DurableAdapter
from consensus.machines.large import is_large
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.results import copy_result, encoded_result

Answer = tuple[Any] | tuple[()]
"""The answer to a query, or nothing."""


def begin_quick_query(adapter: Adapter, request: bytes) -> Answer | Callable[[], Any] | None:
    """Run a query while the event loop pauses; return None if it must run as usual.

    For a machine on disk, return its ``quick_query``, which runs while the loop continues.
    """
    if isinstance(adapter, DurableAdapter):
        return adapter.shortcut(request)
    if not isinstance(adapter, MethodAdapter) or adapter.is_durable:
        return None
    codec = adapter.table.codec
    # After an interrupt, nobody would remove the keys that the query has added to a defaultdict.
    if adapter.own.query or adapter.observer.run_query or codec.classes.has_defaults:
        return None
    method, call, arguments = adapter.resolve_query(request)

    def run() -> Answer:
        result = method.body(adapter.machine, **arguments)
        if type(result) not in SCALARS and is_large(result):
            return ()
        return (encoded_result(result, codec) if call.encode_result else copy_result(result),)

    try:
        return cast(Answer, adapter.run_query(run))
    except KeyboardInterrupt:
        raise
    except BaseException:
        return ()
