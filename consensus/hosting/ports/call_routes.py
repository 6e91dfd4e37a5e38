"""The routes ``/propose``, ``/query`` and ``/methods`` of the client port (HTTP.md)."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from http import HTTPStatus
from time import perf_counter
from typing import Any, Final

from consensus.calls.member.link import NodeLink
from consensus.errors import CommandFailed, ConsensusError, InvalidCommand, Refused
from consensus.group.calls import headers
from consensus.hosting.ports.conversion import CallConversion, describe_methods
from consensus.hosting.ports.routing import Request, Response, Route, json_response
from consensus.machines.outcomes.large import is_large, outside_loop
from consensus.machines.outcomes.results import ErrorResult, raise_error
from consensus.machines.outcomes.tracebacks import last_own_line
from consensus.remote import wire
from consensus.remote.permissions import check_command, check_query
from consensus.runtime.logs import get_logger
from consensus.runtime.security.rights import Right, needs

log = get_logger("consensus.methods")

LEADER_TIMEOUT_S: Final = 1.0
"""Seconds that a command waits for a leader. Then the client tries another member."""


class CallRoutes:
    """Passes calls to the node of ``link``."""

    def __init__(self, link: NodeLink) -> None:
        self._link = link
        self.routes: dict[tuple[str, str], Route] = {
            ("POST", "/propose"): needs(Right.CALL, self._propose),
            ("POST", "/query"): needs(Right.QUERY, self._query),
            ("POST", "/methods"): needs(Right.QUERY, self._methods),
        }

    async def _propose(self, request: Request) -> dict[str, Any]:
        """Apply a command.

        Body: a call

        Response: ``term``, ``index``, ``result``
        """
        conversion = CallConversion(self._link.node, request)
        command = await _call_of(request, conversion)
        timeout_s = wire.decode_timeout_s(request)
        check_command(self._link.node, command, request.right)
        key = self._key_of(request)
        if key is not None:
            command = headers.keyed(key, command)
        node = self._link.node
        began_s = perf_counter()
        leader_timeout_s = min(timeout_s, node.engine.scaled_timeout_s(LEADER_TIMEOUT_S))
        try:
            applied = await node.propose(command, timeout_s, leader_timeout_s=leader_timeout_s)
        finally:
            self._link.stats.commands.observe(perf_counter() - began_s)
        if key is not None and type(applied.result) is ErrorResult:
            with suppress(Refused, CommandFailed):
                raise_error(applied.result)  # OutcomeUnknown if the first result was not kept
        return {
            "outcome": wire.APPLIED,
            "term": applied.term,
            "index": applied.index,
            "result": await _encode(applied.result, request, conversion),
        }

    async def _query(self, request: Request) -> dict[str, Any] | Response:
        """Answer a query.

        Body: a call, ``consistency``

        Response: ``result``
        """
        conversion = CallConversion(self._link.node, request)
        query = await _call_of(request, conversion)
        consistency = wire.decode_consistency(request)
        check_query(self._link.node, query, request.right)
        timeout_s = wire.decode_timeout_s(request)
        try:
            result = await self._link.query(query, consistency, timeout_s)
        except ConsensusError:
            raise
        except Exception as error:  # any caller can cause it, as with a malformed cursor
            kind, place = type(error).__name__, last_own_line(error, type(self._link.node.machine))
            log.warning("a query raised an exception", error=kind, at=place)
            return json_response(HTTPStatus.BAD_REQUEST, wire.encode_failure(error))
        if type(result) is ErrorResult and result.is_invalid_call and not _has_client_form(request):
            raise InvalidCommand(result["refused"])
        return {"outcome": wire.ANSWERED, "result": await _encode(result, request, conversion)}

    async def _methods(self, _: Request) -> dict[str, Any]:
        """List the commands and queries.

        Response: ``methods``, each with ``method``, ``kind``, ``doc`` and ``parameters``
        """
        return {"outcome": wire.ANSWERED, "methods": describe_methods(self._link.node.machine)}

    def _key_of(self, request: Request) -> str | None:
        """Return the idempotency key in the body, or else that in the header."""
        has_keys = self._link.node.group.deduplicates
        in_header = request.headers.get("idempotency-key", "")
        if len(in_header) > 1 and in_header[0] == in_header[-1] == '"':
            in_header = in_header[1:-1]
        key: str | None = request.get("idempotency_key")
        if key is None:
            key = in_header if in_header and has_keys else None
        elif not (isinstance(key, str) and key and has_keys):
            raise wire.BadRequest("'idempotency_key' must be a text, and needs a MethodMachine")
        if in_header and in_header != key:
            reason = "the body has another key" if key else "keys need a MethodMachine"
            request.warnings.append(f"the header Idempotency-Key was ignored: {reason}")
        return key


async def _call_of(request: Request, conversion: CallConversion) -> bytes:
    command = await request.convert(wire.decode_command, request)
    request.pop("args", None)  # the garbage collector need not scan them while the call waits
    return await request.convert(conversion.call, command)


def _has_client_form(request: Request) -> bool:
    """Return whether the body is as ``Client`` of every release sends it.

    Such a caller expects the machine's result as it is, like a caller that uses frames.
    """
    return "command" in request and "timeout_s" in request


async def _encode(result: Any, request: Request, conversion: CallConversion) -> Any:
    encode = partial(conversion.result, allow_nan=_has_client_form(request))
    return await outside_loop(is_large(result), encode, result)
