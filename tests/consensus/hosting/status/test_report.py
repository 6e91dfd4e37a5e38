"""The report of a running group, from each member and through clients."""

from __future__ import annotations

import json

import httpx
import pytest

from consensus import ConfigError, GroupReport, MethodMachine, ReadFailed, command, context
from consensus.client.reports import combine
from consensus.hosting.status import reporter
from consensus.problems import Code
from consensus.report import BackupReport, MemberDetails, MemberView
from consensus.report.serialization import from_json
from consensus.testing import ReplicaGroup
from statemachines import subscribe
from tests.consensus.hosting.status.waiting import wait_for
from tests.waiting import wait_until_sync


class Shop(MethodMachine):
    def __init__(self):
        self.is_broken = True

    @command
    def sell(self, number: int) -> None:
        context.emit(number)

    @command
    def plan(self, first: int, count: int) -> None:
        for number in range(first, first + count):
            context.schedule(self.sell, after=1000 + number, key=number, number=number)


@pytest.fixture(autouse=True)
def _short_interval(monkeypatch):
    monkeypatch.setattr(reporter, "INTERVAL_S", 0.1)


@pytest.fixture
def group():
    with ReplicaGroup(Shop, ports=True) as running:
        yield running


def codes(report):
    return [each.code for each in report.problems]


@pytest.mark.slow
def test_each_member_reports_the_group_and_its_failures(group):
    group.proxy(Shop).sell(1)

    def is_complete(report):  # on a busy host the leader can change at any time
        lags = [each.lag for each in report.members if each.details]
        return lags == [0] * 3 and report.from_leader and not report.problems

    for name in group.names:
        report = wait_for(group.client(name).report, is_complete)
        assert (report.reporter, report.tolerated_failures) == (name, 1)
        assert {each.name for each in report.members if each.role == "leader"} == {report.leader}
        assert all(each.release and each.last_contact_s < 30 for each in report.members)
    assert from_json(GroupReport, json.loads(json.dumps(report.to_json()))) == report

    leader = group.leader()
    dead, other = sorted({*group.names} - {leader})
    group.stop(dead, crash=True)
    group.proxy(Shop).sell(2)
    warnings = [Code.MEMBER_UNREACHABLE, Code.REDUNDANCY_LOST]
    report = wait_for(group.replicas[other].report, lambda it: codes(it) == warnings)
    (lost,) = (each for each in report.members if not each.reachable)
    assert (lost.name, report.tolerated_failures) == (dead, 0)
    wait_for(
        group.replicas[other].report, lambda it: max(each.lag or 0 for each in it.members) >= 1
    )
    assert wait_for(
        group.replicas[other].health, lambda it: it.ready and codes(it) == warnings
    ).healthy
    assert group.replicas[other].status().problems == ()
    with httpx.Client(base_url=f"http://{group.client_address(other)}", trust_env=False) as http:
        wait_until_sync(lambda: http.get("/health").status_code == 200, 30)
        assert http.get("/health/strict").status_code == 503
        group.start(dead)
        wait_until_sync(lambda: http.get("/health/strict").status_code == 200, 30)

    group.stop(dead, leader, crash=True)
    report = wait_for(group.client().report, lambda it: not it.leader and len(it.problems) == 3)
    assert codes(report) == [Code.NO_LEADER, Code.MEMBER_UNREACHABLE, Code.MEMBER_UNREACHABLE]
    assert (report.reporter, report.from_leader, report.tolerated_failures) == (other, False, 0)
    group.stop(other, crash=True)
    with pytest.raises(ReadFailed, match="no member answers"):
        group.client().report()


def test_timers_are_counted_and_listed_in_pages():
    with ReplicaGroup(Shop, size=1, ports=True) as group:
        group.proxy(Shop).plan(0, 30)
        report = group.client().report()
        assert (report.timers_pending, len(report.next_timers)) == ({"Shop": 30}, 10)
        page = group.client().list_timers(25, 10)
        assert page == group.replicas["a"].list_timers(25, 10)
        assert [(each.command, each.key) for each in page] == [
            ("sell", str(number)) for number in range(25, 30)
        ]
        assert page[0].due_ms - report.time_ms == pytest.approx(1_025_000, abs=1000)
        for wrong in (-1, 1), (0, 5001), ("1", 1):
            with pytest.raises(ConfigError, match="at most 5000"):
                group.client().list_timers(*wrong)
        url = f"http://{group.client_address('a')}/timers"
        assert httpx.post(url, json={"limit": "all"}, trust_env=False).status_code == 400


def test_a_consumer_that_handles_no_events_is_a_warning(monkeypatch):
    monkeypatch.setattr("consensus.report.STUCK_CONSUMER_S", 0.05)
    with ReplicaGroup(Shop, size=1) as group:
        shop, report = group.proxy(Shop), group.replicas["a"].report
        assert list(subscribe(shop, name="billing", idle_s=0.01)) == []
        assert [(each.name, each.lag) for each in report().consumers] == [("billing", 0)]
        for number in range(3):
            shop.sell(number)
        (problem,) = wait_for(report, lambda it: it.problems).problems
        assert problem.cause == "the consumer 'billing' of Shop does not run; its lag is 3"
        while report().consumers[0].lag:
            list(subscribe(shop, name="billing", idle_s=0.1))
        assert not report().problems


@pytest.mark.parametrize(
    ("silent_s", "other_saves", "is_overdue"),
    [(100, False, False), (150, False, True), (150, True, False)],
)
def test_a_backup_becomes_overdue_while_its_only_member_is_down(silent_s, other_saves, is_overdue):
    def member(name, age_s, saves):
        backup = BackupReport("/saved", 100, "/saved/1", 20, 0) if saves else None
        details = MemberDetails("follower", 1, 1, 1, age_s, backup=backup)
        return MemberView(name, name, "follower", reachable=not age_s, details=details)

    report = GroupReport("a", "a", 1, (member("a", 0, other_saves), member("b", silent_s, True)))
    assert (Code.BACKUP_OVERDUE in codes(report)) == is_overdue


def test_a_member_that_answers_only_with_its_status_keeps_its_backup_in_the_report():
    details = MemberDetails("follower", 1, 1, 1, backup=BackupReport("/saved", 60, "1", 20, 0))
    report = GroupReport("a", "a", 1, (MemberView("b", "b:1", "follower", details=details),), True)
    status = {
        "name": "b",
        "role": "follower",
        "leader": "a",
        "term": 1,
        "commit_index": 1,
        "applied_index": 1,
        "members": [{"id": "b", "address": "b:1", "learner": False}],
    }
    combined = combine({"a": report.to_json(), "b": {"error": "late"}}, {"b": status})
    assert combined.last_backup == ("b", 20)
