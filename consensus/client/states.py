"""Reads the states of several members at one index, while the group applies commands."""

from __future__ import annotations

import asyncio
from typing import Final

from consensus.client.operations import RemoteOperations, _error_of, _timeouts, _unreachable
from consensus.errors import ConfigError, ReadFailed

LEADS_MS: Final = (500, 2000, 8000)
"""For each attempt, the time in which all members must have received the request."""
READ_TIMEOUT_S: Final = 600.0


async def read_states(client: RemoteOperations, timeout_s: float) -> tuple[int, dict[str, bytes]]:
    """Return an index, and the snapshot at that index of each endpoint's member, by its name.

    Raises:
        ConfigError: the endpoints lead to fewer than two members.
        ReadFailed: a member does not answer, or stays behind the others.
    """
    for lead_ms in LEADS_MS:
        statuses = await client.status(timeout_s)
        if errors := [status["error"] for status in statuses.values() if "error" in status]:
            raise ReadFailed(f"{errors[0]}. Omit that endpoint")
        endpoints = {status["name"]: endpoint for endpoint, status in statuses.items()}
        if len(endpoints) < 2:
            raise ConfigError("a comparison needs the endpoints of at least two members")
        time_ms = max(status["time_ms"] for status in statuses.values()) + lead_ms
        requests = [_read(client, name, url, time_ms, timeout_s) for name, url in endpoints.items()]
        states = dict(zip(endpoints, await asyncio.gather(*requests), strict=True))
        indexes = {index for index, _ in states.values()}
        if len(indexes) == 1:
            return indexes.pop(), {name: snapshot for name, (_, snapshot) in states.items()}
    reached = ", ".join(f"{name} at {index}" for name, (index, _) in states.items())
    raise ReadFailed(f"the members are at different indexes ({reached}): omit one that is behind")


async def _read(
    client: RemoteOperations, name: str, endpoint: str, time_ms: int, timeout_s: float
) -> tuple[int, bytes]:
    timeout = _timeouts(timeout_s, READ_TIMEOUT_S)
    with _unreachable(endpoint):
        body = {"time_ms": time_ms}
        response = await client._http.post(f"{endpoint}/capture", json=body, timeout=timeout)
    if not response.is_success:
        error = _error_of(endpoint, response)
        raise ReadFailed(f"the state of {name} at {endpoint} cannot be read: {error}")
    index, _, snapshot = response.content.partition(b"\n")
    return int(index), snapshot
