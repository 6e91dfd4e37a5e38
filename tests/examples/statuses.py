"""Prints how a web example answers each error. The arguments are its file and a route.

The group is replaced by a machine whose commands raise the error. This is a separate program,
because the examples configure Django and logging for their whole process.
"""

import asyncio
import importlib
import inspect
import json
import os
import sys
from pathlib import Path
from unittest import mock

import httpx

import consensus

ERRORS = (
    *("Refused", "QueueFull", "ProposalDropped", "NotLeader", "ReadFailed", "Halted", "Stopped"),
    *("OutcomeUnknown", "InvalidValue", "CommandFailed"),
)
VARIABLES = (
    *("ADDRESS", "MEMBERS", "ENDPOINTS", "RAFTYARD_ENDPOINTS"),
    *("SHOP_HOME", "RAFTYARD_SECRET"),
)


def load(path, command):
    """Return the example's application."""
    command.aio = command
    machine = mock.Mock(record=command, place=command, reserve=command)
    replica = mock.Mock(**{"replicate.return_value": machine})
    replica.return_value = replica.open.return_value = replica
    consensus.Replica = consensus.SyncClient = replica
    consensus.proxy = consensus.with_options = mock.Mock(return_value=machine)
    os.environ.update(dict.fromkeys(VARIABLES, "unused"), SHOP_CLIENT_PORT="1")
    sys.path += [str(path.parent), str(path.parent.parent / "shop")]
    return importlib.import_module(path.stem).app


async def post(app, route):
    request = {"data": {"guest": "ada"}} if route == "/reserve" else {"json": []}
    options = {"base_url": "http://localhost", "headers": {"Request-Id": "1"}}
    if inspect.iscoroutinefunction(app.__call__):
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, **options) as client:
            return await client.post(route, **request)
    with httpx.Client(transport=httpx.WSGITransport(app), **options) as client:
        return client.post(route, **request)


if __name__ == "__main__":
    command = mock.Mock()
    app, answers = load(Path(sys.argv[1]), command), {}
    for name in ERRORS:
        command.side_effect = getattr(consensus, name)("a test")
        response = asyncio.run(post(app, sys.argv[2]))
        answers[name] = response.status_code, response.headers.get("Retry-After")
    print(json.dumps(answers))
