"""The log and the status tell an operator what has happened to the members."""

import logging
import re

from consensus import Health, NodeStatus, Replica
from consensus.problems import Code
from tests.consensus.hosting.hosts import addresses
from tests.consensus.served import Notes


def changes(caplog):
    """Return the verb and the name in each line about a change of the members."""
    return re.findall(r"(added|promoted|removed) a member.*? name='(\w+)'", caplog.text)


def test_the_leader_logs_each_change_once(hosts, caplog):
    caplog.set_level(logging.INFO)
    at = addresses("ab")
    hosts.start("a", {"a": at["a"]})
    hosts.start("b", {"b": at["b"]}, join=at["a"])
    hosts["b"].wait_ready()
    assert hosts["b"].transfer_leadership("a") == "a"
    hosts["a"].remove_member("a")
    assert hosts.notes["b"].add("after the removal") == 1
    hosts.stop()
    assert hosts.start("b", {"b": at["b"]}, join=at["a"]).add("after a restart") == 2
    assert changes(caplog) == [("added", "b"), ("promoted", "b"), ("removed", "a")]


def test_the_end_of_the_log_shows_the_member_with_the_latest_command(replica_group):
    group = replica_group(Notes)
    group.stop("c")
    group.proxy(Notes).add("only a and b have it")
    group.stop("a", "b", crash=True)
    ends = {}
    for name in "bc":
        group.start(name, wait=False)
        status = group.replicas[name].status().engine
        ends[name] = status.log_term, status.log_index
        group.stop(name)
    assert ends["b"] > ends["c"] >= (1, 0)


def test_each_problem_has_a_code():
    with Replica("127.0.0.1:1", engine="local") as replica:
        engine = replica.status().engine
    texts = ("warning: of a machine",)
    for result in Health(True, True, texts), NodeStatus(engine, 0, 0, 0, problems=texts):
        assert result.problems == texts
        assert [(each.code, each.is_warning) for each in result.problems] == [(Code.OTHER, True)]
