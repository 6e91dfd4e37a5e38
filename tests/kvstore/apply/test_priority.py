"""Which commands overtake the queue of an overloaded member."""

from __future__ import annotations

import pytest

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller, Command
from kvstore.v2.nodes import TreeNode
from kvstore.v2.tree import Tree

MEMBER, USER = Caller(member=True), Caller(user="root")
LIKE_MEMBER = pb.PutRequest(key=b"k", value=Command(caller=MEMBER).SerializeToString())
NO_SPACE = Command(alarm={"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 1})


def never_waits(driver, command):
    return driver.machine._raftyard_never_waits(command.SerializeToString())


def test_commands_that_free_something_or_keep_the_cluster_alive_never_wait(driver):
    for command in (
        Command(lease_revoke={"ID": 1}, caller=USER),
        Command(lease_expire={"ids": range(500), "term": 1}),
        Command(member_attributes={"id": 1}),
        Command(authenticate={"name": "root"}),
        Command(compaction={"revision": 2}, caller=MEMBER),
        Command(txn={"success": [{"request_delete_range": {"key": bytes(5000)}}]}, caller=MEMBER),
        Command(alarm={"action": "DEACTIVATE", "alarm": "NOSPACE"}),
    ):
        assert never_waits(driver, command), command


def test_the_writes_of_clients_wait(driver):
    for command in (
        Command(put=LIKE_MEMBER),
        Command(txn={"success": [{"request_put": LIKE_MEMBER}]}),
        Command(txn={"compare": [{"key": b"k"}], "success": [{"request_put": {"key": b"k"}}]}),
        Command(txn={"success": [{"request_put": {"value": bytes(2**20)}}]}, caller=USER),
        Command(delete_range={"key": b"k"}),
        Command(compaction={"revision": 2}),
        Command(lease_grant={"TTL": 5}),
        Command(role_revoke_permission={"role": "a"}),
    ):
        assert not never_waits(driver, command), command


def test_an_alarm_waits_once_it_is_raised(driver):
    assert never_waits(driver, NO_SPACE)
    driver.apply(NO_SPACE)
    assert not never_waits(driver, NO_SPACE)


@pytest.mark.parametrize("caller", [None, USER])
async def test_the_refresh_of_a_v2_directory_never_waits(driver, caller):
    exempt = []

    async def invoke(request):
        exempt.append(never_waits(driver, Command(txn=request, caller=caller)))
        return pb.TxnResponse()

    directory = TreeNode.of(pb.RangeResponse().kvs.add(key=b"/a/", lease=7))
    await Tree(invoke).confirm_refresh(directory)
    assert exempt == [True]
