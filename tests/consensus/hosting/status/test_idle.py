"""An idle group exchanges no unchanged reports, and still learns of every change."""

import asyncio
from time import monotonic
from types import SimpleNamespace

import pytest

from consensus import MethodMachine, command
from consensus.hosting.status import idle, reporter
from consensus.runtime.stats import EngineStats, PeerTraffic
from consensus.services.reports.table import ReportTable
from tests.consensus.hosting.status.waiting import wait_for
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
        wait_for(
            known_by(group, name),
            lambda it: changed in it.details and it.details[changed].slow_calls,
        )


@pytest.mark.slow
def test_a_lost_member_is_reported(group):
    lost = min({*group.names} - {group.leader()})
    group.stop(lost, crash=True)
    for name in {*group.names} - {lost}:
        wait_for(known_by(group, name), lambda it: it.tolerated_failures == 0)


def watches_of(group, name):
    return group.replicas[name]._started().read(lambda it: set(it.reporter._watches._open))


def wait_for_watches(group, leader):
    """Wait until the watches have lasted for so long that the group's startup must have ended."""
    opened_s = {}

    def have_lasted():
        watches = frozenset(watches_of(group, leader))
        return len(watches) >= 2 and monotonic() - opened_s.setdefault(watches, monotonic()) > 1.5

    wait_until_sync(have_lasted, 60)


@pytest.mark.slow
def test_a_watch_ends_if_its_answer_is_lost_with_the_leaders_connection(group, monkeypatch):
    leader = group.leader()
    follower = min({*group.names} - {leader})
    wait_for_watches(group, leader)

    def lose_answer(runner):
        peer = runner.node.engine._running().transport._peers[follower]
        send, writer = peer.send, peer.writer

        def send_or_disconnect(envelope):
            if peer.writer is writer and envelope.answer.response == idle.WATCH_REQUEST.encode(
                None
            ):
                writer.close()
            else:
                send(envelope)

        monkeypatch.setattr(peer, "send", send_or_disconnect)
        monkeypatch.setattr(runner.node.group, "slow_calls", lambda: {("m", "query", "f"): 1})

    group.replicas[leader]._started().read(lose_answer)
    wait_for(known_by(group, follower), lambda it: it.details[leader].slow_calls)


@pytest.mark.slow
@pytest.mark.parametrize("on_leader", [False, True])
def test_a_member_that_has_stopped_reporting_is_not_watched(group, on_leader):
    """Its heartbeats continue during a slow shutdown, but it would not announce a change."""
    leader = group.leader()
    follower = min({*group.names} - {leader})
    wait_for_watches(group, leader)
    stopping = group.replicas[leader if on_leader else follower]._started()
    task = stopping.read(lambda it: asyncio.create_task(it._node_tasks.stop()))
    wait_until_sync(task.done, 30)
    wait_for(
        lambda: watches_of(group, leader), lambda it: all(follower not in w.members for w in it)
    )


def test_a_watch_confirms_nothing_after_an_election():
    """The former leader would take the view that it last received, however old, for current."""
    status = SimpleNamespace(leader="a", term=1)
    stats = EngineStats(peers={"b": PeerTraffic(connected=True, received_s=monotonic())})
    engine = SimpleNamespace(status=lambda: status, stats=lambda: stats, scaled_timeout_s=float)
    watches = idle.ReportWatches(lambda: engine, 600)
    with watches._opened(["b"], ()):
        assert "b" in dict(watches.confirmations())
        status.leader, status.term = "b", 2
        assert not dict(watches.confirmations())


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
