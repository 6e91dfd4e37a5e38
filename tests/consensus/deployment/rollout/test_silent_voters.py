"""A voter with the new program fails shortly before or after Migrate."""

import threading

import pytest

from consensus import migration
from consensus.deployment.rollout import proposer
from consensus.deployment.rollout import rules as rollout_rules
from consensus.deployment.switch import coordinator, handover, rules
from consensus.services.reports.exchange import Exchange
from consensus.services.reports.table import ReportTable
from tests.consensus.deployment.rollout.groups import release, roll, started, trial_of
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
    assert_recovered,
    in_node,
    leader_of,
    progress_of,
    redeploy,
    shop_of,
)
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.fixture
def stranded(replica_group):
    """Return a group whose leader a has passed its trial, after b has stopped during its own."""
    may_end = threading.Event()

    class Shop(release(2), version=2):
        @migration(2)
        def convert(self):
            assert len(self.sales) == 1 or may_end.wait(WAIT_S)

    group = started(replica_group)
    roll(group, Shop, "a")
    group.stop("b")
    shop_of(group, "c").sell()
    group.start("b", machines=[Shop], wait=False)
    try:
        wait_until_sync(lambda: leader_of(group, "c") in ("a", "b"), WAIT_S)
        wait_until_sync(lambda: all(trial_of(group, it) == "running" for it in "ab"), WAIT_S)
        group.replicas["c"].transfer_leadership("a")
        group.stop("b")
        advice(group, "Start b$", "a")
    finally:
        may_end.set()
    wait_until_sync(lambda: trial_of(group, "a") != "running", WAIT_S)
    return group


def test_the_switch_is_aborted_if_the_voter_stays_down(stranded, monkeypatch):
    monkeypatch.setattr(handover, "STALL_S", 0.5)
    advice(stranded, "aborted, because too few voters with the new program answered", "a")
    assert shop_of(stranded, "c").sell() == 1
    redeploy(stranded, release(1), "a", "b")
    assert_recovered(stranded, [1, 1, 1, 1])


def test_a_restarted_voter_does_not_count_with_its_previous_label(stranded, monkeypatch):
    ask_leader, may_migrate = Exchange._ask_leader, rules.may_migrate
    decisions = []

    async def ask_unless_b(exchange):
        return exchange.table.node_id != "b" and await ask_leader(exchange)

    def is_report_old(node):
        age_s = node.engine.scaled_timeout_s(coordinator.REPORT_AGE_MAX_S)
        return node.group.monitor.exchange.table.told_label("b", age_s) is None

    wait_until_sync(lambda: in_node(stranded, "a", is_report_old), WAIT_S)
    with monkeypatch.context() as patch:
        patch.setattr(Exchange, "_ask_leader", ask_unless_b)
        redeploy(stranded, release(1), "b")
        wait_until_sync(
            lambda: "b" in progress_of(stranded, leader_of(stranded, "a") or "a").answering, WAIT_S
        )
        patch.setattr(rules, "may_migrate", lambda *args: decisions.append(may_migrate(*args)))
        wait_until_sync(lambda: decisions, WAIT_S)
        assert not any(decisions)
    advice(stranded, "aborted, because too few voters still had the new program", "a")
    roll(stranded, release(1), "a")
    assert_recovered(stranded, [1, 1, 1])


@pytest.mark.parametrize("former_leader", "bc")
def test_a_new_leader_does_not_abort_for_a_report_from_before_a_restart(
    replica_group, monkeypatch, former_leader
):
    receive, abort_cause = ReportTable.receive, rollout_rules.abort_cause
    causes = []

    def receive_without_b(table, message):
        if table.node_id == "a":
            message = {**message}
            for key in message.keys() & {"reports", "short"}:
                message[key] = {name: it for name, it in message[key].items() if name != "b"}
        receive(table, message)

    def has_heard_former_leader(node):
        return node.group.monitor.exchange.table.told_label(former_leader, WAIT_S) is not None

    def note_cause(group, **conditions):
        cause = abort_cause(group, **conditions)
        if "b" in group.answering_voters and group.switches["b"].label == group.state.label:
            causes.append(cause)
        return cause

    group = started(replica_group)
    roll(group, release(2), "a")
    group.replicas["c"].transfer_leadership(former_leader)
    wait_until_sync(lambda: in_node(group, "a", has_heard_former_leader), WAIT_S)
    group.replicas["c"].transfer_leadership("c")
    with monkeypatch.context() as patch:
        patch.setattr(proposer, "REPORT_AGE_MAX_S", WAIT_S)
        patch.setattr(ReportTable, "receive", receive_without_b)
        patch.setattr(rules, "may_migrate", lambda *_: False)
        redeploy(group, release(2), "b")
        wait_until_sync(lambda: progress_of(group, "c").state.is_automatic, WAIT_S)
        patch.setattr(rollout_rules, "abort_cause", note_cause)
        group.replicas["c"].transfer_leadership("a")
        wait_until_sync(lambda: causes, WAIT_S)
        assert not any(causes)
    roll(group, release(2), "c")
    assert shop_of(group, "a").sell() == 2


@pytest.mark.drill("switch-open")
def test_the_status_names_the_voters_to_restart_after_migrate(replica_group, monkeypatch):
    group = started(replica_group)
    roll(group, release(2), "a")
    with monkeypatch.context() as patch:
        patch.setattr(rules, "may_finish", lambda *_: False)
        redeploy(group, release(2), "b")
        wait_until_sync(lambda: progress_of(group, "a").state.awaits_finish, WAIT_S)
        group.stop("b")
        advice(group, "migrations of the program 'v2'. Restart b, c with that program$", "a")
    redeploy(group, release(2), "b", "c")
    assert_recovered(group, [1, 2])
