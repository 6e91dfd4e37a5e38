"""The operations on a group, which all hosts, both clients and the ``raftyard`` command share.

``LocalOperations`` implements them inside a member and ``RemoteOperations`` in a client, which
reaches the local ones through a route of ``ClientApplication``. ``BlockingOperations`` makes either
implementation blocking.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import attrs

from consensus import errors
from consensus.calls.callers import blocking
from consensus.problems import Problem
from consensus.runtime.exports import declare_types
from consensus.runtime.net.addresses import check_address
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S
from consensus.types import (
    AddMember,
    Consistency,
    Member,
    MemberChange,
    PromoteMember,
    RemoveMember,
    UpdateMember,
    as_problems,
)

if TYPE_CHECKING:
    from consensus.backup.entries import LogFilter, LoggedCommand
    from consensus.backup.file import BackupInfo
    from consensus.report import GroupReport, PendingTimer

declare_types(
    __name__,
    {
        "consensus": ("BackupInfo", "LogFilter", "LoggedCommand"),
        "consensus.report": ("GroupReport", "PendingTimer"),
    },
)

TIMEOUT_S: Final = 30.0
RETRY_S: Final = 0.05
LISTED_TIMERS_MAX: Final = 5000
"""A member finds so many timers without delaying its heartbeats."""

_ADVICE: Final[dict[type[errors.ChangeRefused], str]] = {
    errors.MemberExists: "name= must be new",
    errors.MemberWasRemoved: "name= must not be that of a removed member",
    errors.UnknownMember: "members() returns the names",
    errors.AddressTaken: "pass another address=, or call replace_member()",
    errors.GroupUnhealthy: "see replace_member() and remove_member()",
    errors.NotEnoughStarted: "an added member starts with Replica(..., join=True)",
    errors.TooManyLearners: "see promote_member() and Replica(..., learners_max=)",
}


@attrs.frozen
class Health:
    """The result of a health check. It is true if the member is ``healthy``.

    Args:
        live: the member runs. If not, its process should be restarted.
        ready: it has confirmed a read with a majority, so it can answer calls. In a rolling restart
            with ``auto_switch``, it also means that the next member may stop.
        problems: why it is not live or not ready, and everything else that needs attention.
        serving: it is ready and has the group's label, so its own proxies work. A program that
            contains the member routes its requests by this field. New in 0.8.
    """

    live: bool
    ready: bool
    problems: tuple[Problem, ...] = attrs.field(default=(), converter=as_problems)
    serving: bool = attrs.Factory(lambda self: self.ready, takes_self=True)

    @property
    def healthy(self) -> bool:
        """Whether the member is ready and has no problems other than warnings."""
        return self.ready and all(each.is_warning for each in self.problems)

    def __bool__(self) -> bool:
        return self.healthy


class Operations(abc.ABC):
    """The operations on a group and its members.

    The first four concern one member. A host applies them to its own member. A client takes the
    name of a member, or returns a result for each endpoint.
    """

    _timeout_s = TIMEOUT_S
    """Seconds for an operation whose caller gives no timeout."""

    @abc.abstractmethod
    async def status(self) -> Any: ...

    @abc.abstractmethod
    async def health(self) -> Any: ...

    @abc.abstractmethod
    async def save_snapshot(self, *, timeout_s: float | None = None) -> int: ...

    @abc.abstractmethod
    async def rebuild(self, *, timeout_s: float | None = None) -> None: ...

    @abc.abstractmethod
    async def report(self, timeout_s: float | None = None) -> GroupReport:
        """Return the members, problems, consumers and timers of the group. It needs no majority.

        Args:
            timeout_s: how long to wait for the leader or an endpoint; by default a few seconds.

        Raises:
            ReadFailed: no endpoint of a client answers.
        """

    @abc.abstractmethod
    async def list_timers(
        self, offset: int = 0, limit: int = 100, timeout_s: float | None = None
    ) -> tuple[PendingTimer, ...]:
        """Return pending timers in the order of their next runs, as one member knows them.

        Args:
            offset, limit: how many to omit, and how many to return; together at most 5,000.
            timeout_s: how long a client may take, in seconds.

        Raises:
            ConfigError: ``offset`` or ``limit`` is out of range.
        """

    @abc.abstractmethod
    async def backup(
        self,
        path: Path | str | BinaryIO,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float | None = None,
    ) -> BackupInfo:
        """Write the state of all machines to a file on this host that only this user can read.

        An existing file is replaced once the new one is complete, synced and verified.

        Args:
            path: the file, or a buffered binary stream such as ``sys.stdout.buffer``.
            consistency: ``SERIALIZABLE`` saves the state of one member, also without a majority.
                A member that a command has halted is started again, paused before that command.
            timeout_s: how long to wait for a majority; writing may take longer.

        Raises:
            ReadFailed: there is no majority.
            SnapshotFailed, StorageError: the state or the file cannot be written.
        """

    @abc.abstractmethod
    async def read_log(
        self, where: LogFilter | None = None, timeout_s: float | None = None
    ) -> list[LoggedCommand]:
        """Return the entries that one member has on disk, the oldest first. It needs no majority.

        A host reads its own member's log, and a client that of a healthy member if there is one.

        Args:
            where: selects entries, as in ``LogFilter(command="buy", last=10)``.
            timeout_s: how long it may take, in seconds.

        Raises:
            Unsupported: the engine keeps no log on disk, or is from another package.
        """

    @abc.abstractmethod
    async def activate_versions(self, timeout_s: float | None = None) -> dict[str, int]:
        """Activate the declared version of each machine; return the active versions by name.

        Classes with ``auto_activate=False`` wait for this call. It also repeats a migration that
        has failed. Afterwards a release with an earlier version cannot be started.

        Raises:
            InvalidCommand: a member lacks the version, or a migration has failed.
        """

    @abc.abstractmethod
    async def begin_switch(self, label: str, timeout_s: float | None = None) -> int:
        """Let commands wait for the program with ``label``. Then restart the members with it.

        The call returns when the voters have saved their state. Commands continue when a majority
        has the new program, and its migrations have succeeded. It is safe to repeat the call.

        Returns:
            the index at which the switch has begun.

        Raises:
            SwitchRefused: the switch cannot begin, or was aborted because a state was not saved.
            ReadFailed: the group has no majority; nothing was changed.
            OutcomeUnknown: the group has lost its majority during the call.
            Unsupported: the engine is not the native one, or the machine is a plain one.
        """

    @abc.abstractmethod
    async def abort_switch(self, timeout_s: float | None = None) -> str:
        """End a switch before a majority has the new program; return the label of the group.

        Members that have the new program must then be started with the former one. Without an open
        switch, the call changes nothing.

        Raises:
            SwitchRefused: the group has begun the migrations of the new program.
            ReadFailed: the group has no majority.
        """

    @abc.abstractmethod
    async def skip_entry(self, index: int) -> None:
        """Let the group continue without the command at which members have halted or paused.

        The command may have been acknowledged. Its effect is lost, and members that have applied it
        take the state of the others. The call returns when the request is on disk; the group
        follows it as soon as a majority runs. A host records it for its own member, so call it on
        each halted member. A client sends it to all its endpoints.

        Args:
            index: the index that the member's status names.

        Raises:
            InvalidCommand: the member has not stopped at this command.
        """

    @abc.abstractmethod
    async def transfer_leadership(
        self, target: str | None = None, timeout_s: float | None = None
    ) -> str:
        """Make ``target`` the leader, or else any other voter; return the new leader.

        Raises:
            BadTransferTarget: there is no such voter.
            ProposalDropped: it did not become the leader in time.
        """

    @abc.abstractmethod
    async def correct_time(self, timeout_s: float | None = None) -> float:
        """Set ``context.now()`` back to the wall clocks of a majority, if it is ahead of them.

        Durations, such as those of locks, are not affected. It is safe to repeat the call.

        Returns:
            the step in seconds, which is negative or 0.

        Raises:
            NotLeader, ReadFailed: the leader has not confirmed the correction.
            Unsupported: the machine is a plain ``StateMachine``, or the leader is too old.
        """

    @abc.abstractmethod
    async def list_members(self) -> tuple[Member, ...]:
        """Return the members as this member knows them, or the most current one that answers."""

    async def members(self) -> dict[str, str]:
        """Return the address of each member by its name."""
        return {member.id: member.address for member in await self.list_members()}

    async def change_membership(
        self, changes: Sequence[MemberChange], timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Make all changes or none; see ``Node.change_membership``."""
        await self._try_changes(changes, timeout_s)

    async def add_member(
        self, name: str, address: str | None = None, *, learner: bool = False
    ) -> dict[str, str]:
        """Add a member. Then start it with ``Replica(name, members, join=True)``.

        A group of one has no majority until its second voter runs: add that one as a learner.

        Args:
            name: a name that no member of this group has ever had.
            address: "host:port"; by default ``name``.
            learner: add it without a vote; see ``promote_member``.

        Returns:
            the ``members`` for the new replica.

        Raises:
            ChangeRefused: the change is invalid, or could cost the group its majority.
        """
        check_address("address", address := address or name)
        before, added = await self.list_members(), Member(name, address)
        # A second voter must run before its addition commits. The only voter's log decides it.
        is_second = sum(not member.learner for member in before) == 1 and added not in before
        adding = asyncio.create_task(self._change(AddMember(name, address, learner)))
        try:
            while is_second and not adding.done():
                await asyncio.wait([adding], timeout=RETRY_S)
                if added in await self.list_members():
                    return await self.members()
            await adding
        finally:
            adding.cancel()
        return await self.members()

    async def promote_member(self, name: str) -> None:
        """Wait until a learner has caught up, and give it a vote."""
        await self._change(PromoteMember(name))

    async def update_member(self, name: str, address: str) -> None:
        """Change the address at which the others reach a member."""
        check_address("address", address)
        await self._change(UpdateMember(name, address))

    async def remove_member(self, name: str) -> None:
        """Remove a member. Its name and its data directory cannot be used again."""
        await self._change(RemoveMember(name))

    async def replace_member(
        self, old: str, name: str, address: str | None = None
    ) -> dict[str, str]:
        """Remove the member ``old``, which may be lost, and add another as ``add_member`` does.

        The new member can have the address of the old one. If the call fails, it can be repeated.
        """
        check_address("address", address := address or name)
        if {*await self._wait_for_members()} == {old}:
            raise errors.ChangeRefused(f"old={old!r} would remove itself: call another member")
        members = await self.members()
        if name in (*members, old):
            raise errors.MemberExists(f"name={name!r} is in use: a new member needs a new name")
        for other, taken in members.items():
            if taken == address and other != old:
                raise errors.AddressTaken(f"address={address!r} belongs to the member {other!r}")
        try:  # changes nothing: the kind of refusal tells whether the name was used before
            await self.promote_member(name)
        except errors.UnknownMember as error:
            if isinstance(error, errors.MemberWasRemoved):
                raise
        # In this order the majority never needs a lost member.
        with contextlib.suppress(errors.MemberWasRemoved):  # by a call that failed in its last step
            await self.remove_member(old)
        return await self.add_member(name, address)

    @abc.abstractmethod
    async def _try_changes(self, changes: Sequence[MemberChange], timeout_s: float) -> None:
        """Request changes once, and raise the errors of ``Node.change_membership``."""

    @abc.abstractmethod
    async def _wait_for_members(self) -> Collection[str]:
        """Wait until ``list_members`` is current; return the members that take the operations."""

    async def _change(self, change: MemberChange) -> None:
        """Make one change; repeat it while the leader is not ready for it."""
        ends_s = time.monotonic() + self._timeout_s
        while True:
            try:
                return await self._try_changes([change], ends_s - time.monotonic())
            except (errors.ProposalDropped, errors.LearnerNotReady):
                if time.monotonic() + 2 * RETRY_S >= ends_s:
                    raise
            except errors.ChangeRefused as error:
                needs_new_name = isinstance(error, errors.MemberWasRemoved)
                if type(error) not in _ADVICE or (needs_new_name and type(change) is not AddMember):
                    raise
                raise type(error)(f"{error} ({_ADVICE[type(error)]})") from error
            await asyncio.sleep(RETRY_S)


class BlockingOperations:
    """The operations that concern the whole group, as blocking methods."""

    report = blocking(Operations.report)
    list_timers = blocking(Operations.list_timers)
    backup = blocking(Operations.backup)
    read_log = blocking(Operations.read_log)
    activate_versions = blocking(Operations.activate_versions)
    begin_switch = blocking(Operations.begin_switch)
    abort_switch = blocking(Operations.abort_switch)
    skip_entry = blocking(Operations.skip_entry)
    transfer_leadership = blocking(Operations.transfer_leadership)
    correct_time = blocking(Operations.correct_time)
    list_members = blocking(Operations.list_members)
    members = blocking(Operations.members)
    change_membership = blocking(Operations.change_membership)
    add_member = blocking(Operations.add_member)
    promote_member = blocking(Operations.promote_member)
    update_member = blocking(Operations.update_member)
    remove_member = blocking(Operations.remove_member)
    replace_member = blocking(Operations.replace_member)


def check_page(offset: int, limit: int) -> None:
    """Raise ``ConfigError`` unless ``list_timers`` accepts these arguments."""
    is_valid = type(offset) is int and type(limit) is int and offset >= 0 and limit >= 0
    if not is_valid or offset + limit > LISTED_TIMERS_MAX:
        raise errors.ConfigError(
            f"offset and limit must be integers from 0 whose sum is at most {LISTED_TIMERS_MAX}"
        )
