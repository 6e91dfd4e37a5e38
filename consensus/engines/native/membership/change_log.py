"""Logs the changes of a group's members, on the leader that commits them."""

from __future__ import annotations

from consensus.engines.native.membership.replacement import Replacement
from consensus.raft.configuration import Configuration
from consensus.raft.core import Core
from consensus.runtime.logs import get_logger
from consensus.types import NodeId

log = get_logger("consensus.engines.native.member")


class ChangeLog:
    """Follows the committed configuration. Followers do that too, because they may lead next.

    The commit index is not always stored, so a member commits entries again after its start. It
    logs only the entries that it has received since then, or has appended as the leader. A leader
    that commits an entry of its predecessor logs it, because the predecessor may have failed before
    that. The exception is the removal of the predecessor, after which the leader always changes.
    """

    def __init__(self, core: Core) -> None:
        self._index, self._committed = core.log.configurations[0]
        self._start_index = core.log.last_index
        self._leader_term = 0
        """A leader that has removed itself steps down when it commits that."""
        self._predecessor: NodeId | None = None

    def follow(self, core: Core) -> None:
        """Log the changes that were committed since the last call."""
        if core.is_leader:
            self._leader_term = core.term
        elif core.leader is not None:
            self._predecessor = core.leader
        if core.log.configurations[-1][0] <= self._index:
            return
        for index, configuration in core.log.configurations:
            if self._index < index <= core.commit_index:
                if self._leader_term == core.term and self._is_new(core, index, configuration):
                    _log_differences(self._committed, configuration)
                self._index, self._committed = index, configuration

    def _is_new(self, core: Core, index: int, configuration: Configuration) -> bool:
        if core.log.term_at(index) == core.term:
            return True
        return index > self._start_index and self._predecessor not in configuration.removed


def _log_differences(old: Configuration, new: Configuration) -> None:
    for name in old.members:
        if name not in new.members:
            log.info("removed a member", name=name, address=old.peer(name).address)
    for name in new.members:
        peer, former_address = new.peer(name), old.peer(name).address
        if name not in old.members:
            role = "voter" if new.is_voter(name) else "learner"
            replacement = Replacement.decode(peer.context)
            replaces = {"replaces": replacement.former} if replacement else {}
            log.info("added a member", name=name, address=peer.address, role=role, **replaces)
            continue
        if new.is_voter(name) and not old.is_voter(name):
            log.info("promoted a member to a voter", name=name, address=peer.address)
        if peer.address != former_address:
            log.info("a member has moved", name=name, address=peer.address, former=former_address)
