"""Calls whose arguments a person has typed. The member converts them by their annotations."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from consensus.errors import ConfigError, OutcomeUnknown, ProposalDropped, ReadFailed
from consensus.remote import wire
from consensus.remote.operations import RemoteOperations

_LABELLED_TEXT: Final = re.compile(r'\s*[\[{][^\[\]{}"]*[\]}].*[^\]}\s]\s*', re.DOTALL)
"""Text such as "[urgent] call back", which nobody has meant as JSON."""


def parse_arguments(typed: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields ``args`` and ``spellings`` of a request. What is not JSON is text.

    Raises:
        ConfigError: a value begins like a list or an object, and is not JSON.
    """
    arguments: dict[str, Any] = {}
    for name, text in typed.items():
        try:
            arguments[name] = json.loads(text)
        except (ValueError, RecursionError) as error:
            if text.lstrip().startswith(("{", "[")) and not _LABELLED_TEXT.fullmatch(text):
                raise ConfigError(
                    f"the value of {name} is not valid JSON: {error}. Nothing was sent. Protect "
                    f"JSON from the shell, as in {name}='{{\"a\": 1}}', or quote it as text, as in "
                    f"{name}='\"[a]\"'"
                ) from None
            arguments[name] = text
    words = [name for name, value in arguments.items() if type(value) in (int, float, bool)]
    return {"args": arguments, "spellings": {name: typed[name] for name in words}}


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
