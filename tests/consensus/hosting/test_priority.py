"""The leadership of replicas and served members follows their priorities."""

import pytest

from consensus import ConfigError, Replica
from consensus.engines.native import priority
from tests.consensus.hosting.hosts import addresses
from tests.logs import capture_logs
from tests.waiting import wait_until_sync

WAIT_S = 90


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    """A busy host may have further elections, which would double the wait."""
    monkeypatch.setattr(priority, "WAIT_TIMEOUTS", 1)
    monkeypatch.setattr(priority, "WAIT_TIMEOUTS_MAX", 1)


def wait_for_leader(hosts, name):
    wait_until_sync(lambda: hosts[name].status().engine.leader == name, WAIT_S, f"{name} leads")


def parts(replica):
    return replica._started().runner.node.engine.member.driver


def pass_waits(replica):
    """Let several waits pass on the clock of a member's core."""
    core = parts(replica).core
    ends = core.now_ticks + 4 * core.config.election_timeout_ticks
    wait_until_sync(lambda: core.now_ticks >= ends, WAIT_S)


@pytest.mark.slow
def test_two_fast_members_lead_in_turn_and_the_slow_one_when_an_operator_says_so(hosts):
    members = addresses("abc")
    for name, number in {"c": 2, "b": 1, "a": 0}.items():
        hosts.start(name, members, leader_priority=number)
    wait_for_leader(hosts, "c")
    assert hosts["c"].status().engine.details == {"leader_priority": 2}
    hosts.notes["a"].add("first")
    hosts.stop("c")
    wait_for_leader(hosts, "b")
    hosts.start("c", members, leader_priority=2)
    wait_for_leader(hosts, "c")
    assert hosts["c"].transfer_leadership() == "b"  # without a name: the next priority
    assert hosts["c"].transfer_leadership("a") == "a"
    wait_for_leader(hosts, "a")
    with capture_logs() as logs:
        pass_waits(hosts["a"])
    events = [each["event"] for each in logs]
    # Only an election, as on a busy host, ends the hold early.
    assert next((it for it in events if "leader" in it), "became leader") == "became leader"
    assert hosts.notes["c"].all() == ["first"]


@pytest.mark.slow
def test_a_paused_member_is_not_chosen(hosts):
    members = addresses("abc")
    hosts.start_all(members).add("first")
    hosts.stop("c")
    index = hosts["a"].status().applied_index + 1
    hosts.notes["a"].add("second")
    hosts.start("c", members, leader_priority=1, pause_at=index)
    wait_until_sync(lambda: hosts["c"].status().paused_index, WAIT_S)
    pass_waits(hosts["c"])
    assert parts(hosts["c"]).core.offered_priority == 0
    hosts.stop("c")
    hosts.start("c", members, leader_priority=1)
    wait_for_leader(hosts, "c")


@pytest.mark.parametrize("number", [-1, 1001, 1.5, "2", True, None])
def test_a_wrong_priority_is_refused(number, tmp_path):
    with pytest.raises(ConfigError, match="whole number from 0 to 1000"):
        Replica("a", addresses("a"), tmp_path, leader_priority=number)


@pytest.mark.slow
def test_a_leader_that_stops_transfers_its_leadership_to_the_preferred_voter(hosts):
    members = addresses("abc")
    for name, number in {"c": 5, "b": 0, "a": 9}.items():
        hosts.start(name, members, leader_priority=number, election_timeout_ms=3000)
    hosts["a"].transfer_leadership("a")

    def knows_priorities(runner):
        return [*runner.node.engine.match_indexes()] == ["c", "b", "a"]

    wait_until_sync(lambda: hosts["a"]._started().read(knows_priorities), 60)
    hosts.stop("a")
    hosts["b"].wait_ready()
    assert hosts["b"].status().engine.leader == "c"
