"""The members of a group: voters, learners, their addresses, and removed members.

Ids of removed members are never used again, so that their late messages are not taken for those of
a new member.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

import attrs

from consensus.errors import ChangeRefused
from consensus.types import NodeId

CONFIGURATION_VERSION: Final = 1
"""The version of the encoding."""


class InvalidConfiguration(Exception):
    """These bytes are not a configuration that this program can read."""


@attrs.frozen(slots=True)
class Peer:
    """A member's address ("host:port"), and data that the application keeps with it."""

    id: NodeId
    address: str
    context: bytes = b""


@attrs.frozen(slots=True)
class Configuration:
    """The members of a group. All tuples are sorted.

    Args:
        voters: members that vote.
        learners: members that receive the log and do not vote.
        voters_outgoing: in a joint configuration, the voters before the change (section 4.3).
        learners_next: outgoing voters that become learners after the change.
        peers: the addresses of members, as far as they are known.
        removed: former members.
    """

    voters: tuple[NodeId, ...] = ()
    learners: tuple[NodeId, ...] = ()
    voters_outgoing: tuple[NodeId, ...] = ()
    learners_next: tuple[NodeId, ...] = ()
    peers: tuple[Peer, ...] = ()
    removed: tuple[NodeId, ...] = ()

    @classmethod
    def of(
        cls,
        voters: Iterable[NodeId],
        learners: Iterable[NodeId] = (),
        peers: Iterable[Peer] = (),
        removed: Iterable[NodeId] = (),
    ) -> Configuration:
        """Return a configuration that is not joint."""
        return cls(
            voters=_sorted(voters),
            learners=_sorted(learners),
            peers=tuple(sorted(peers, key=lambda peer: peer.id)),
            removed=_sorted(removed),
        )

    @classmethod
    def initial(
        cls, members: Mapping[NodeId, str], contexts: Mapping[NodeId, bytes] | None = None
    ) -> Configuration:
        """Return the first configuration of a group with these voters and addresses."""
        contexts = contexts or {}
        peers = [Peer(node, address, contexts.get(node, b"")) for node, address in members.items()]
        return cls.of(members, peers=peers)

    @property
    def joint(self) -> bool:
        """Whether every decision needs a majority of the outgoing voters, too."""
        return bool(self.voters_outgoing)

    @property
    def all_voters(self) -> tuple[NodeId, ...]:
        """The voters of both majorities."""
        return _sorted({*self.voters, *self.voters_outgoing})

    @property
    def members(self) -> tuple[NodeId, ...]:
        """All members that receive the log."""
        return _sorted({*self.voters, *self.learners, *self.voters_outgoing, *self.learners_next})

    def is_voter(self, node: NodeId) -> bool:
        """Whether a node votes."""
        return node in self.voters or node in self.voters_outgoing

    def was_removed(self, node: NodeId) -> bool:
        """Whether a node is a former member."""
        return node in self.removed

    def peer(self, node: NodeId) -> Peer:
        """Return a member's peer, with an empty address if none is known."""
        return next((peer for peer in self.peers if peer.id == node), Peer(node, ""))

    def change(
        self,
        voters: Iterable[NodeId],
        learners: Iterable[NodeId] = (),
        peers: Iterable[Peer] | None = None,
    ) -> Configuration:
        """Return the next configuration on the way to these members; ``peers`` None: as they are.

        With at most one voter more or less, any two majorities overlap, and one step is enough
        (section 4.1). Every other change needs a joint configuration first.

        Raises:
            ChangeRefused: the change is not possible.
        """
        if self.joint:
            raise ChangeRefused("a change of members is already under way")
        new_voters, new_learners = set(voters), set(learners)
        if not new_voters:
            raise ChangeRefused("a group needs at least one voter")
        both = new_voters & new_learners
        if both:
            raise ChangeRefused(f"both voter and learner: {', '.join(sorted(both))}")
        again = (new_voters | new_learners) & set(self.removed)
        if again:
            raise ChangeRefused(f"removed before: {', '.join(sorted(again))}")
        old_voters = set(self.voters)
        known = self.peers if peers is None else tuple(peers)
        if len(new_voters ^ old_voters) <= 1:
            return self._next(Configuration.of(new_voters, new_learners), known)
        demoted = new_learners & old_voters
        joint = Configuration(
            voters=_sorted(new_voters),
            learners=_sorted(new_learners - demoted),
            voters_outgoing=self.voters,
            learners_next=_sorted(demoted),
        )
        return self._next(joint, (*self.peers, *known))

    def leave_joint(self) -> Configuration:
        """Return the configuration after a joint one."""
        learners = {*self.learners, *self.learners_next}
        return self._next(Configuration.of(self.voters, learners), self.peers)

    def alone(self, node: NodeId) -> Configuration:
        """Return the configuration with ``node`` as the only member."""
        return self._next(Configuration.of([node]), self.peers)

    def _next(self, following: Configuration, peers: Iterable[Peer]) -> Configuration:
        """Add all former members to ``following``, and the last peer given for each member."""
        members = set(following.members)
        by_id = {peer.id: peer for peer in peers if peer.id in members}
        return attrs.evolve(
            following,
            peers=tuple(by_id[node] for node in sorted(by_id)),
            removed=_sorted({*self.removed, *self.members} - members),
        )

    def encode(self) -> bytes:
        """Return the data of a CONFIGURATION entry, the same on every member."""
        fields: dict[str, Any] = attrs.asdict(self, recurse=False)
        fields["peers"] = [
            [peer.id, peer.address, base64.b64encode(peer.context).decode()] for peer in self.peers
        ]
        fields["version"] = CONFIGURATION_VERSION
        return json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, data: bytes) -> Configuration:
        """Return the configuration that ``encode`` made ``data`` from.

        Raises:
            InvalidConfiguration: another version encoded it, or it is something else.
        """
        try:
            fields = json.loads(data)
            version = fields.pop("version", None)
            if version != CONFIGURATION_VERSION:
                raise InvalidConfiguration(
                    f"the group's configuration has format version {version}; this program reads "
                    f"version {CONFIGURATION_VERSION}. Start this member with the program that the "
                    "others run"
                )
            peers = tuple(
                Peer(node, address, base64.b64decode(context))
                for node, address, context in fields.pop("peers")
            )
            return cls(peers=peers, **{name: tuple(nodes) for name, nodes in fields.items()})
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise InvalidConfiguration(f"not a configuration of a group: {error}") from error


def _sorted(nodes: Iterable[NodeId]) -> tuple[NodeId, ...]:
    return tuple(sorted(nodes))
