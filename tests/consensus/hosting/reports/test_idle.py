"""An idle group exchanges no unchanged reports, and still learns of every change."""

import pytest

from consensus import MethodMachine, command
from consensus.group.reports.table import ReportTable
from consensus.hosting.reports import idle, reporter
from tests.consensus.hosting.reports.waiting import wait_for
from tests.waiting import wait_until_sync


class Counter(MethodMachine):
    @command
    def add(self) -> None: ...


def runner_of(group, name):
    return group.replicas[name]._started().runner


@pytest.fixture
def group(replica_group, monkeypatch):
    """An idle group whose watches do not time out."""
    monkeypatch.setattr(reporter, "INTERVAL_S", 0.05)
    monkeypatch.setattr(idle, "WATCH_S", 600)
    group = replica_group(Counter)
    group.proxy(Counter).add()
    wait_until_sync(lambda: all(runner_of(group, it).reporter._watches for it in group.names), 60)
    return group


def known_by(group, name):
    """Return a function for the report that the metrics use. It does not ask the leader."""
    return lambda: group.replicas[name]._started().read(lambda it: it.reporter.report())


@pytest.mark.slow
def test_details_stay_current_without_exchanges(group, monkeypatch):
    answer, uptimes_s = reporter.Reporter.answer, {}

    def forget_uptimes(self, request):
        uptimes_s.clear()
        return answer(self, request)

    def has_outlasted_the_silence():
        reports = [known_by(group, name)() for name in group.names]
        passed_s = [
            details.uptime_s - uptimes_s.setdefault((report.reporter, name), details.uptime_s)
            for report in reports
            for name, details in report.details.items()
        ]
        is_healthy = all(it.from_leader and it.tolerated_failures == 1 for it in reports)
        return is_healthy and len(passed_s) == 9 and min(passed_s) > reporter.SILENCE_S

    monkeypatch.setattr(reporter.Reporter, "answer", forget_uptimes)
    wait_until_sync(has_outlasted_the_silence, 60)


@pytest.mark.slow_variants
@pytest.mark.parametrize("on_leader", [False, True])
def test_a_change_on_one_member_reaches_the_others(group, monkeypatch, on_leader):
    leader = group.leader()
    changed = leader if on_leader else min({*group.names} - {leader})
    monkeypatch.setattr(
        runner_of(group, changed).node.group, "slow_calls", lambda: {("m", "query", "f"): 1}
    )
    for name in group.names:
        wait_for(known_by(group, name), lambda it: it.details[changed].slow_calls)


@pytest.mark.slow
def test_a_lost_member_is_reported(group):
    lost = min({*group.names} - {group.leader()})
    group.stop(lost, crash=True)
    for name in {*group.names} - {lost}:
        wait_for(known_by(group, name), lambda it: it.tolerated_failures == 0)


def test_only_changed_program_reports_are_sent():
    leader, follower = ReportTable("a"), ReportTable("b")
    leader.receive(request := follower.message())
    follower.receive(answer := leader.message(request["ranks"]))
    assert [*answer["reports"]] == ["a"]
    assert follower.message(answer["ranks"])["reports"] == {}
    follower.own["version"] += 1
    assert [*follower.message(answer["ranks"])["reports"]] == ["b"]


def test_an_omitted_report_does_not_confirm_an_older_one():
    leader, follower = ReportTable("a"), ReportTable("b")
    leader.others["b"] = {**follower.own, "label": "v1"}
    follower.own |= {"label": "v2", "version": follower.own["version"] + 1}
    leader.receive(follower.message(follower.message()["ranks"]))
    assert leader.told_label("b", 600) is None
    leader.receive(follower.message())
    assert leader.told_label("b", 600) == "v2"
