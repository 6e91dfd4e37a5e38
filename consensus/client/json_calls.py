"""Calls whose arguments a person has typed. The member converts them by their annotations."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from consensus.client import wire
from consensus.client.operations import RemoteOperations
from consensus.errors import ConfigError, OutcomeUnknown, ProposalDropped, ReadFailed
from consensus.machines.outcomes.results import is_failure
from consensus.machines.signatures.arguments import rounded_floats

SPELLING_CHARACTERS_MAX: Final = 1000
"""A longer list or object is sent a second time as text only if the member needs that."""

_UNDECODED_BYTE: Final = re.compile("[\udc80-\udcff]")


def parse_arguments(typed: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields ``args`` and ``spellings`` of a request for the texts that a person typed.

    Only the member knows the annotations, so it gets both readings. ``args`` has each value as
    JSON, or as text if it is not JSON. ``spellings`` has the text of each JSON value other than a
    string, and of each text that begins like a list or an object but is not JSON.

    Raises:
        ConfigError: a value has bytes that are not text.
    """
    arguments: dict[str, Any] = {}
    spellings = {}
    for name, given in typed.items():
        if _UNDECODED_BYTE.search(given):
            raise ConfigError(
                f"the value of {name} is not valid text in this locale's encoding. Nothing was "
                "sent. Convert it, for example with iconv"
            )
        text = given.removeprefix("\ufeff")  # the byte order mark of a file
        try:
            arguments[name] = json.loads(text)
            has_spelling = type(arguments[name]) is not str
        except ValueError, RecursionError:
            arguments[name] = text
            has_spelling = text.lstrip().startswith(("{", "["))
        if has_spelling:
            spellings[name] = text
    return {"args": arguments, "spellings": spellings}


def typed_request(method: Any, typed: Mapping[str, str]) -> dict[str, Any]:
    """Return the body of a call. ``post_call`` sends it as bytes, which need ``convert``."""
    return {"method": method, **parse_arguments(typed), "convert": True}


def raised_by(response: Mapping[str, Any]) -> str:
    """Return "refused" or "failed" if a response's result stands for an exception, and else ""."""
    result = response["result"]
    # A member of release 0.12 does not send "raised", so only the form of its result tells.
    if not (response.get("raised", True) and isinstance(result, dict)):
        return ""
    if result.keys() - {"$exception"} == {"refused"}:
        return "refused"
    return "failed" if is_failure(result) else ""


async def post_call(
    client: RemoteOperations, path: str, body: Mapping[str, Any], timeout_s: float
) -> dict[str, Any]:
    """Send a request to ``/propose``, ``/query`` or ``/methods``, and return the response.

    The request goes to another member only if it was certainly not applied.

    Raises:
        OutcomeUnknown: the command may have been applied.
        ReadFailed: no member has answered in time, and nothing was applied.
        BadRequest: the call is invalid, or a query has raised an exception.
    """
    spellings = body.get("spellings", {})
    needed = {
        name: text
        for name, text in spellings.items()
        if len(text) <= SPELLING_CHARACTERS_MAX
        or type(body["args"][name]) is str
        or rounded_floats(text)
    }
    if len(needed) < len(spellings):
        with suppress(wire.InvalidCommand):  # nothing was logged; the parameter may be a ``str``
            return await _send(client, path, {**body, "spellings": needed}, timeout_s)
    return await _send(client, path, body, timeout_s)


async def _send(
    client: RemoteOperations, path: str, body: Mapping[str, Any], timeout_s: float
) -> dict[str, Any]:
    fields = dict(body)
    if "method" in fields:  # httpx cannot send NaN or a lone surrogate as JSON
        fields |= wire.encode_command(wire.decode_command(fields))
        del fields["method"]
        fields.pop("args", None)
    lost = OutcomeUnknown if path == "/propose" else ReadFailed

    async def post(endpoint: str, left_s: float) -> dict[str, Any]:
        try:
            return await client._post(endpoint, path, fields, min(left_s, wire.TIMEOUT_S_MAX), lost)
        except ProposalDropped as error:
            raise ReadFailed(str(error)) from None

    return await client._on_any_member(post, timeout_s, ready=False)
