"""Lets the hosts that run ``raftyard upgrade`` take turns, through the group's ``Locks``.

Without the lock, two hosts could each count on the other's server, and stop together. An upgraded
server cannot send commands before the cutover, so it cannot release the lock. The next host does
that, once the holder has restarted and checked its new release.
"""

from __future__ import annotations

from typing import Any, Final

from consensus.cli.deploy.upgrade_rules import ServerView
from consensus.client import wire
from consensus.client.client import SyncClient
from consensus.errors import ConsensusError
from consensus.report import GroupReport

TTL_MS: Final = 330_000
"""It outlasts a shutdown of five minutes, and frees the lock of a host that has died."""


def why_not_locked(client: SyncClient, view: ServerView) -> str:
    """Take the lock, or return why this host has to wait."""
    if view.has_outage_anyway or not view.health.serving:  # or it cannot send commands
        return ""
    try:
        try:
            holder = client.query(_call("holder"))
        except wire.BadRequest:  # the group has no Locks, and the operator must take turns
            return ""
        report = client.report()  # an older report could precede the holder's shutdown
        if holder and _has_finished(holder["owner"], report):
            client.propose(_call("release", token=holder["token"]))
        owner = f"{report.reporter} {report.time_ms}"
        lock = client.propose(_call("acquire", owner=owner, ttl_ms=TTL_MS)).result
    except ConsensusError:
        return "the upgrade lock is unavailable"
    return "" if lock.get("held") else "another server is being upgraded"


def _has_finished(owner: str, report: GroupReport) -> bool:
    name, _, since_ms = owner.rpartition(" ")
    if name == report.reporter:  # an earlier run on this host
        return True
    details = next((it.details for it in report.members if it.name == name and it.reachable), None)
    return (
        details is not None
        and details.uptime_s + details.age_s < (report.time_ms - int(since_ms)) / 1000
        and details.preparation not in ("running", "failed")
    )


def _call(method: str, **arguments: Any) -> bytes:
    return wire.decode_command(
        {"method": f"Locks.{method}", "args": {"name": "upgrade", **arguments}}
    )
