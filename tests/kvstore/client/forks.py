"""Runs programs that fork while they use the client."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import textwrap

LIMIT_S = 20.0

PROGRAM = '''
import asyncio, json, os, signal, sys, time
from kvstore.client import AsyncClient, Client

endpoint = sys.argv[1]


def child(work, end=sys.exit):
    """Run ``work`` in a forked process; print what it returns, and end the process as usual."""
    sys.stdout.flush()
    process_id = os.fork()
    if process_id == 0:
        signal.alarm(10)
        try:
            print(json.dumps(work()))
        except Exception as error:
            print(json.dumps(repr(error)))
        sys.stdout.flush()
        end(0)
    _, status = os.waitpid(process_id, 0)
    assert status == 0, f"the forked process ended with {status}"


def get(client):
    return client.get("/fork").value.decode()


def get_with_own(_=None):
    with Client(endpoint) as client:
        return get(client)


async def aget(client):
    return (await client.get("/fork")).value.decode()


async def aget_with_own():
    async with AsyncClient(endpoint) as client:
        return await aget(client)
'''


def run(program: str, endpoint: str, **variables: str) -> list[object]:
    """Run a program that forks; return what its processes printed.

    It does not inherit gRPC's variables, one of which the client has set in this process.
    """
    inherited = {name: text for name, text in os.environ.items() if not name.startswith("GRPC_")}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM + textwrap.dedent(program), endpoint],
        env=inherited | variables,
        capture_output=True,
        timeout=LIMIT_S * 2,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return [json.loads(line) for line in done.stdout.splitlines()]
