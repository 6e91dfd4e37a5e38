"""Activates a release of Raftyard in the log, so that all members change their results together.

A release may correct the result of a command, or add a format. Members that apply one log must
agree, so they follow the *active release*, which is replicated state (``GroupTime.release``):

- A member that knows that all members run a later release puts a header in front of the commands
  that it proposes. The group activates that release at the first such command, before it applies
  the command. So a new group needs no further entry, and skipping the command changes nothing.
- The header names the latest release that all members run. So in a mixed group a command has the
  same result whichever member proposes it.
- The header names at least ``OLDEST_RELEASE``, whatever the member knows about the others, because
  no older member can join the group. So the first new command ends the rules of old data. Entries
  before it, such as the tail of a crashed log, keep their rules.
- A member knows a release only from a connection since its own start. A release that it remembers
  from an earlier run may have been rolled back since.
- A new group has no results of an earlier release to keep. So it does not wait for *founders* (its
  initial members) that have not connected, if the others are a majority. Only the leader knows that
  a group is new: a late founder has an empty log too.
- The active release never decreases. Members of an earlier release are refused as peers. They also
  refuse the header and the snapshot's section, so they never apply a command in their own way.
"""

from __future__ import annotations

import asyncio
import contextlib
import struct
import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Final

from consensus import __version__
from consensus.engine import Engine
from consensus.errors import ConsensusError, StorageError
from consensus.problems import Code, Problem, advised
from consensus.quorum import is_quorum
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import (
    NEWEST_RELEASE,
    OLDEST_RELEASE,
    RELEASE_0_3,
    Release,
    is_at_least,
    parse_release,
    release_name,
)
from consensus.services.deduplication.headers import MAGIC
from consensus.services.reports.table import ReportTable
from consensus.services.service import Service
from consensus.services.snapshots import LinesSnapshot, read_lines
from consensus.statemachine import GroupTime, StateSnapshot, Steps
from consensus.types import Entry, NodeId

log = get_logger("consensus.member.versions.activation")

RELEASE: Final = "$release"
"""The section of a snapshot. Its only line has the numbers of the active release."""

HEADER_KIND: Final = MAGIC + b"a"
HEADER: Final = struct.Struct("<4sBB")
"""The marker and the release's major and minor number. Other headers and the command follow."""

OLDEST_FOR_COMMANDS: Final = parse_release(OLDEST_RELEASE)
"""A new command activates at least this release. Only old logs need the rules before it."""

FOUNDERS_S: Final = 0.5
"""How long a new group's first command waits for founders, which may run an older release."""
POLL_S: Final = 0.01
REPORT_AFTER_S: Final = 5.0
"""How long after startup a member waits before it reports peers that have not connected."""


_command_of: Final = attrgetter("command")


def split_header(command: bytes) -> tuple[Release, bytes]:
    """Return the release in a command's activation header, and the command without that header.

    A command without the header gives the oldest release, and so activates nothing.
    """
    if not command.startswith(HEADER_KIND) or len(command) < HEADER.size:
        return RELEASE_0_3, command
    _, major, minor = HEADER.unpack_from(command)
    return (major, minor), command[HEADER.size :]


def supported(release: Release) -> Release:
    """Return ``release``, or raise ``StorageError`` if this member's Raftyard is too old for it."""
    if release > NEWEST_RELEASE:
        raise StorageError(
            f"the group has activated Raftyard {release_name(release)}, and this member runs "
            f"{__version__}. An activation cannot be undone: start the member with the later "
            "release of Raftyard, even if you roll back your program. Its data are intact"
        )
    return release


class ActiveRelease:
    """The section ``$release``. Commands read the active release from ``time``."""

    def __init__(self, time: GroupTime) -> None:
        self.time = time

    def __bool__(self) -> bool:
        return self.time.release > RELEASE_0_3

    def snapshot(self) -> StateSnapshot:
        release = self.time.release
        return LinesSnapshot(lambda: [release])

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        return read_lines(chunks, self._load)

    def _load(self, major: int, minor: int) -> None:
        self.time.release = supported((major, minor))


class Activation(Service):
    """One member's part in the activation. Until ``open``, the member proposes no header.

    Args:
        engine: knows the members and their releases.
        reports: tells the releases if the engine cannot.
        group_time: receives the active release.
    """

    section = RELEASE

    def __init__(self, engine: Engine, reports: ReportTable, group_time: GroupTime) -> None:
        self._engine = engine
        self._reports = reports
        self._time = group_time
        self.state = ActiveRelease(group_time)
        self._is_open = False
        self._opened_s = 0.0
        self._founders_until_s: float | None = None
        self._founders: set[NodeId] = set()

    def open(self) -> None:
        self._opened_s = time.monotonic()
        self._is_open = True
        self._reports.own["release"] = __version__

    def close(self) -> None:
        self._is_open = False

    @property
    def is_pending(self) -> bool:
        """Whether this member runs, and the group has not activated its release yet."""
        return self._is_open and self._time.release < NEWEST_RELEASE

    def reported_release(self, applied_index: int) -> str:
        """Return the active release for the status, or "" if it is unknown.

        Before the first command, this is the release which that command will activate.
        """
        if not (self._time.has_timers and self._engine.has_state):
            return ""
        if applied_index:
            return release_name(self._time.release)
        is_known = self._is_member() and all(self._awaited_members().values())
        return "" if self.is_pending and not is_known else release_name(self.next_release())

    # -- proposing -----------------------------------------------------------------------------

    def note_founding(self) -> None:
        """Record the founders, once the leader has found that the group is new or restored."""
        self._founders = set(self._members())

    def next_release(self) -> Release:
        """Return the oldest release that can be active when a command proposed now is applied."""
        if not self.is_pending:
            return self._time.release
        earlier = map(parse_release, self._awaited_members().values())
        common = min(earlier, default=NEWEST_RELEASE) if self._is_member() else OLDEST_FOR_COMMANDS
        return max(self._time.release, common, OLDEST_FOR_COMMANDS)

    def header(self) -> bytes:
        """Return the header for the commands that are proposed now; usually it is empty."""
        if self.is_pending and (release := self.next_release()) > self._time.release:
            return HEADER.pack(HEADER_KIND, *release)
        return b""

    async def wait_for_founders(self) -> None:
        """Let founders that have started together connect, before the first command."""
        if self._founders_until_s is None:
            self._founders_until_s = time.monotonic() + self._engine.scaled_timeout_s(FOUNDERS_S)
        # No engine reports new connections, so this loop polls.
        while self.lacks_releases() and time.monotonic() < self._founders_until_s:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

    def obstacles(self) -> list[NodeId]:
        """Return the members that keep the group from activating this member's release."""
        return sorted(self._awaited_members()) if self.is_pending else []

    def lacks_releases(self) -> bool:
        """Return whether the activation is pending, and the release of a member is not known."""
        return self.is_pending and not (self._is_member() and all(self._earlier_members().values()))

    def problems(self) -> Iterator[Problem]:
        """Yield a warning that names the members for which the activation waits."""
        if not self.is_pending or time.monotonic() < self._opened_s + REPORT_AFTER_S:
            return
        if not self._engine.has_state:  # the active release is a part of the state
            return
        awaited = self._awaited_members()
        members = ", ".join(
            f"{name} (runs {release})" if release else f"{name} (has not connected)"
            for name, release in awaited.items()
        )
        if awaited:
            yield advised(
                Code.RELEASE_WAITS,
                f"the activation of Raftyard {release_name(NEWEST_RELEASE)} waits for "
                f"{members}. Until then the group keeps the behaviour of "
                f"{release_name(self.next_release())}",
                awaited,
            )

    def _is_member(self) -> bool:
        return self._engine.node_id in self._members()

    def _members(self) -> list[NodeId]:
        with contextlib.suppress(ConsensusError):  # the engine does not run
            return [each.id for each in self._engine.status().members]
        return []

    def _awaited_members(self) -> dict[NodeId, str]:
        """Return the members that delay the activation, each with its release, or "" if unknown.

        If a and b found a group and the third founder, c, has not connected, c does not delay it.
        """
        earlier = self._earlier_members()
        late = {name for name in self._founders if earlier.get(name) == ""}
        if not is_quorum(len(self._founders) - len(late), len(self._founders)):
            return earlier
        return {name: release for name, release in earlier.items() if name not in late}

    def _earlier_members(self) -> dict[NodeId, str]:
        """Return the other members that may run an older Raftyard release than this one does.

        Each is mapped to the name of its release, or to "" if that is not known.
        """
        engine = self._engine
        if engine.data_directory is None:  # all members are in this process
            return {}
        known = engine.peer_releases()
        if known is None:
            others = self._reports.others.items()
            known = {name: each.get("release", release_name(RELEASE_0_3)) for name, each in others}
        return {
            name: known.get(name, "")
            for name in self._members()
            if name != engine.node_id
            and not is_at_least(known.get(name, ""), release_name(NEWEST_RELEASE))
        }

    # -- applying ------------------------------------------------------------------------------

    def begin(self, entries: Sequence[Entry]) -> list[Entry]:
        """Activate the release of the first entry, which is about to be applied.

        Returns:
            the entries before the next activation, without their headers.
        """
        if not any(map(bytes.startswith, map(_command_of, entries), repeat(HEADER_KIND))):
            return list(entries)
        release = split_header(entries[0].command)[0]
        if release > self._time.release:
            self._activate(supported(release))
            log.info("activated a release", release=release_name(release), index=entries[0].index)
        part = []
        for entry in entries:
            release, command = split_header(entry.command)
            if release > self._time.release:
                break
            part.append(entry._replace(command=command))
        return part

    def new_state(self) -> ActiveRelease:
        return ActiveRelease(GroupTime(release=RELEASE_0_3))

    def replace_state(self, state: ActiveRelease) -> None:
        self._activate(state.time.release)

    def _activate(self, release: Release) -> None:
        """Make a release the active one, and reject peers that run an older release from now on."""
        self._time.release = release
        self._engine.require_release(release_name(release))
