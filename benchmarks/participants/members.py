"""Measures what the leader spends on a group of a given size, at one command a second."""

from __future__ import annotations

import http.client
import time
from contextlib import closing
from typing import Final, NamedTuple

import click

from benchmarks.participants.groups import TIMEOUT_S, cpu_s, running_group
from consensus import SyncClient, proxy
from statemachines import Map

SENT_METRIC: Final = "raftyard_peer_sent_bytes_total"


class LeaderCost(NamedTuple):
    """``cpu_percent`` refers to one core, and ``sent_kb_s`` to the traffic to other members."""

    members: int
    cpu_percent: float
    sent_kb_s: float


def measure_leader(members: int, seconds: int) -> LeaderCost:
    """Measure for ``seconds``, after half of that time for the members' first reports."""

    def put_for(duration_s: int) -> None:
        for number in range(duration_s):
            due_s = time.monotonic() + 1
            items.put("key", number)
            time.sleep(max(0, due_s - time.monotonic()))

    with running_group("Map", members) as cluster, SyncClient(cluster.endpoints) as client:
        leader, items = cluster.members[0], proxy(client, Map, timeout_s=TIMEOUT_S)
        put_for(seconds // 2)
        began_bytes = _sent_bytes(leader.client)
        began_cpu_s, began_s = cpu_s([leader]), time.monotonic()
        put_for(seconds)
        used_s, elapsed_s = cpu_s([leader]) - began_cpu_s, time.monotonic() - began_s
        sent_bytes = _sent_bytes(leader.client) - began_bytes
        if client.status()[f"http://{leader.client}"].get("leader") != leader.name:
            click.echo(f"the leader of {members} members has changed: repeat this run", err=True)
    return LeaderCost(members, 100 * used_s / elapsed_s, sent_bytes / elapsed_s / 1000)


def _sent_bytes(address: str) -> float:
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(SENT_METRIC))
