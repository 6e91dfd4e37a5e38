"""Recognizes the client port of a library member, at which kvctl is the wrong command."""

from __future__ import annotations

import http.client
import json
import shlex
from collections.abc import Iterable
from contextlib import closing, suppress
from itertools import islice
from typing import Final

from consensus.runtime.net.resolver import is_unresolved

TIMEOUT_S: Final = 1.0
ENDPOINTS_MAX: Final = 2
ANSWER_BYTES_MAX: Final = 2**16


def library_advice(endpoints: Iterable[str]) -> str:
    """Return the right command if a failed endpoint belongs to the library, or else ""."""
    for endpoint in islice(endpoints, ENDPOINTS_MAX):
        address = endpoint.removeprefix("http://")
        if "/" not in address and not address.startswith("unix") and _is_library(address):
            return (
                f"{address} is a member of the Raftyard library, not of kvstore: use "
                f"`raftyard status --endpoints {shlex.quote(address)}`"
            )
    return ""


def has_no_address(endpoint: str) -> bool:
    """Return whether the lookup of an endpoint's host name has not succeeded."""
    return is_unresolved(endpoint.rpartition("//")[2].rpartition(":")[0])


def _is_library(address: str) -> bool:
    if has_no_address(address):  # the lookup would delay the error again
        return False
    with (
        suppress(OSError, ValueError, http.client.HTTPException),
        closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection,
    ):
        connection.request("GET", "/health")
        with connection.getresponse() as response:
            answer = json.loads(response.read(ANSWER_BYTES_MAX))
        return isinstance(answer, dict) and {"live", "ready"} <= answer.keys()
    return False
