"""A restarted member ignores the leader's answer to a request of its previous run."""

import asyncio
from unittest.mock import Mock

import pytest

from consensus.engines.native.membership.changes import MemberChanges
from consensus.engines.native.membership.messages import set_error
from consensus.engines.native.reads import LeaderRequests
from consensus.errors import ChangeRefused
from consensus.transport import wire_pb2 as wire
from consensus.types import RemoveMember
from tests.waiting import wait_until


def native_request(transport):
    requests = LeaderRequests(Mock(), Mock(), Mock(), transport)

    def answer(sent, *, refuses):
        requests.handle_response(wire.Answer(number=sent.ask.number, not_leader=refuses))

    return requests.ask(b"?", 30), answer


def membership_change(transport):
    changes = MemberChanges(Mock(), Mock(), transport, Mock())

    def answer(sent, *, refuses):
        response = wire.ChangeMembersResponse(number=sent.change_members.number)
        if refuses:
            set_error(response, ChangeRefused("refused"))
        changes.handle_response(response)

    return changes.request_from_all([RemoveMember("c")], 30), answer


def pysyncobj_request(transport):
    module = pytest.importorskip("consensus.engines.pysyncobj.leader_requests")
    requests = module.LeaderQuestions(Mock(is_leader=False), transport, Mock(), 30, Mock())

    def answer(sent, *, refuses):
        requests.on_response({**sent, "outcome": "not_leader" if refuses else "answer"})

    return requests.ask(b"?", 30), answer


@pytest.mark.parametrize("start", [native_request, membership_change, pysyncobj_request])
async def test_an_answer_to_the_previous_run_is_ignored(start):
    async def run_until_sent():
        transport = Mock(traffic=["leader"])
        request, answer = start(transport)
        task = asyncio.create_task(request)
        await wait_until(lambda: transport.send.called)
        return task, transport.send.call_args.args[1], answer

    previous, sent_before, _ = await run_until_sent()
    previous.cancel()
    current, sent, answer = await run_until_sent()
    answer(sent_before, refuses=True)
    answer(sent, refuses=False)
    await asyncio.wait([previous, current])
    assert current.exception() is None
