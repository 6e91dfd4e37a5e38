"""Decides whether ``force_new_cluster`` acts. In a group that works, it would lose commands."""

from __future__ import annotations

import asyncio
from pathlib import Path

from consensus.backup.file import storage_errors
from consensus.engines.native.startup.bootstrap import stored_configuration
from consensus.hosting.joining import ask
from consensus.runtime.logs import get_logger
from consensus.settings import MemberSettings
from consensus.storage.directory import IDENTITY
from consensus.storage.durable import make_directory
from consensus.storage.host_record import HostRecord

log = get_logger(__name__)


async def should_force(settings: MemberSettings, record: HostRecord, cluster: str) -> bool:
    """Return whether a member with data and ``force_new_cluster`` continues as the only one."""
    if record.forced:
        reason = "it was set at the last start, or this is the first start after a restore"
    else:
        reason = await _survey(settings, cluster)
    if reason:
        log.warning(
            "force_new_cluster is ignored. To recover from a lost majority, stop all other "
            "members, start this one once without it, and then with it",
            reason=reason,
        )
    else:
        log.warning("force_new_cluster: this member continues as the only one", name=settings.name)
    return not reason


def record_first_start(directory: Path) -> None:
    """Record the argument in a new directory, so that it does not act if this start fails."""
    if not (directory / IDENTITY).exists():
        with storage_errors(f"data directory {directory} cannot be used"):
            make_directory(directory)
        HostRecord(forced=True).write(directory)


async def _survey(settings: MemberSettings, cluster: str) -> str:
    """Ask the other voters; return why the group needs no recovery, or an empty string."""
    configuration = stored_configuration(settings.directory, cluster, settings.name)
    others = [name for name in configuration.voters if name != settings.name]

    async def members_known_to(name: str) -> set[str]:
        stored = configuration.peer(name).address
        for address in {stored, settings.members.get(name, stored)}:
            try:
                known = {member.id for member in await ask(settings, address, cluster)}
            except OSError:
                continue
            if name in known:
                return known
        return set()

    answers = await asyncio.gather(*map(members_known_to, others))
    running = {name: known for name, known in zip(others, answers, strict=True) if known}
    for name, known in running.items():
        if settings.name not in known:
            return f"{name} has continued without this member"
    votes = len(running) + (settings.name in configuration.voters)
    if running and 2 * votes > len(configuration.voters):
        return f"the group has a majority with {', '.join(running)}"
    return ""
