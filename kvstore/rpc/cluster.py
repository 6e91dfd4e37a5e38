"""The Cluster service: lists and changes the members.

The leader's engine checks everything that depends on the whole group, such as the quorum and the
progress of learners. ``kvstore.rpc.status`` maps its errors to those of etcd.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from itertools import count
from typing import Any

from consensus.errors import ConfigError, MemberExists, MemberWasRemoved, Removed
from consensus.types import (
    AddMember,
    Consistency,
    MemberChange,
    PromoteMember,
    RemoveMember,
    UpdateMember,
)
from kvstore.cluster.identity import encode_context, member_id, to_node_id
from kvstore.cluster.members import MemberInfo
from kvstore.errors import MEMBER_BAD_URLS, PEER_URL_EXISTS, EtcdError
from kvstore.flags.urls import Url, parse_urls
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.context import ServerContext
from kvstore.rpc.registry import Call, Service


class ClusterService(Service):
    """Cluster on one member."""

    descriptor = pb.DESCRIPTOR.services_by_name["Cluster"]

    def __init__(self, context: ServerContext) -> None:
        self._context = context

    async def member_list(self, request: pb.MemberListRequest, _: Call) -> pb.MemberListResponse:
        """List the members; one that was never started has neither a name nor client URLs."""
        await self._context.wait_readable(
            Consistency.LINEARIZABLE if request.linearizable else Consistency.SERIALIZABLE
        )
        return pb.MemberListResponse(**self._header_and_members())

    async def member_add(self, request: pb.MemberAddRequest, _: Call) -> pb.MemberAddResponse:
        """Add a member, which is started afterwards."""
        urls = self._parse_urls(request.peerURLs)
        texts = sorted(url.text for url in urls)
        self._check_unused(texts, self._context.members().values())
        member_context = encode_context(self._context.identity.cluster_id, texts)
        for added_s in count(int(time.time())):
            # etcd's formula for the ID of a new member uses the time instead of the cluster token.
            id = member_id(texts, "", added_s)
            add = AddMember(to_node_id(id), urls[0].peer_address, request.isLearner, member_context)
            try:
                await self._change(add)
                break
            except MemberExists, MemberWasRemoved:
                # The same URLs were added in this second. etcd reports "member not found"; here
                # the next second with a free ID is used.
                continue
        member = MemberInfo(id, "", tuple(texts), (), request.isLearner)
        return pb.MemberAddResponse(member=member_message(member), **self._header_and_members())

    async def member_remove(
        self, request: pb.MemberRemoveRequest, _: Call
    ) -> pb.MemberRemoveResponse:
        """Remove a member, which may be this one."""
        members = self._context.members()
        try:
            await self._change(RemoveMember(to_node_id(request.ID)))
        except Removed:
            members.pop(request.ID, None)
            return pb.MemberRemoveResponse(**self._header_and_members(members))
        return pb.MemberRemoveResponse(**self._header_and_members())

    async def member_update(
        self, request: pb.MemberUpdateRequest, _: Call
    ) -> pb.MemberUpdateResponse:
        """Change the peer URLs of a member."""
        urls = self._parse_urls(request.peerURLs)
        texts = [url.text for url in urls]
        members = self._context.members()
        if members.pop(request.ID, None) is not None:
            self._check_unused(texts, members.values())
        member_context = encode_context(self._context.identity.cluster_id, texts)
        await self._change(
            UpdateMember(to_node_id(request.ID), urls[0].peer_address, member_context)
        )
        return pb.MemberUpdateResponse(**self._header_and_members())

    async def member_promote(
        self, request: pb.MemberPromoteRequest, _: Call
    ) -> pb.MemberPromoteResponse:
        """Make a learner a voter, if its log is up to date."""
        await self._change(PromoteMember(to_node_id(request.ID)))
        self._context.learners_promoted += 1
        return pb.MemberPromoteResponse(**self._header_and_members())

    def _parse_urls(self, texts: Sequence[str]) -> tuple[Url, ...]:
        """Return peer URLs; raise ``EtcdError`` if one is invalid."""
        try:
            return parse_urls(",".join(texts), "peer-urls")
        except ConfigError as error:
            raise EtcdError(MEMBER_BAD_URLS) from error

    def _check_unused(self, urls: Sequence[str], members: Iterable[MemberInfo]) -> None:
        """Raise ``EtcdError`` if a member has one of the URLs, which the engine cannot see."""
        if not {url for member in members for url in member.peer_urls}.isdisjoint(urls):
            raise EtcdError(PEER_URL_EXISTS)

    async def _change(self, change: MemberChange) -> None:
        context = self._context
        await context.node.change_membership((change,), context.request_timeout_s)

    def _header_and_members(self, members: dict[int, MemberInfo] | None = None) -> dict[str, Any]:
        """Return the common fields of all responses; their header has no revision."""
        members = self._context.members() if members is None else members
        return {
            "header": self._context.header(revision=0),
            "members": list(map(member_message, members.values())),
        }


def member_message(member: MemberInfo) -> pb.Member:
    """Return a member in the form of the API."""
    return pb.Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.learner,
    )
