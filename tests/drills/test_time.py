"""Drills for clocks, timers and consumers."""

import json
import time
from zoneinfo import ZoneInfoNotFoundError

import pytest
from click.testing import CliRunner

from consensus.cli import main
from consensus.testing.clock import HostClocks
from statemachines import subscribe
from tests.drills.shop import WAIT_S, adding
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


class RunningClocks(HostClocks):
    def now_ms(self):
        return round(time.time() * 1000)

    def steady_s(self):
        return time.monotonic()


@pytest.mark.drill("clock-differs")
def test_one_clock_is_wrong(drill):
    clocks = RunningClocks()
    drill.found(drill.release(), clock=clocks)
    clocks.ahead_s["a"] = 3600
    drill.advice("clock-differs", "time synchronization")
    clocks.ahead_s.clear()
    drill.ends_well()


@pytest.mark.drill("group-time-ahead", "TIME.md#correct-a-wrong-time")
def test_the_clocks_were_set_back(drill):
    clocks = RunningClocks()
    drill.found(drill.release(), clock=clocks)
    for remedy in clocks.ahead_s.clear, lambda: drill.raftyard("correct-time"):
        clocks.ahead_s.update(dict.fromkeys("abc", -3600))
        drill.advice("group-time-ahead", "set them", "`raftyard correct-time`")
        remedy()
        drill.ends_well()


@pytest.mark.drill("timer-failing", "TIME.md#failed-timers")
def test_failed_timers_run_after_the_fix(drill):
    def release(variable):
        commands = f"""
    @command
    def plan(self):
        context.schedule(self.deliver, "undone", after=0)
        context.schedule(self.hand_over, "retried", after=0, key="retried")
        context.schedule(self.hand_over, "discarded", after=0, key="discarded")
    @command
    def deliver(self, item: str): self.add({variable})
    @command(atomic=False)
    def hand_over(self, item: str): self.add({variable})"""
        return drill.release(adding(commands))

    def wait_for(item):
        drill.acknowledged.append(item)
        wait_until_sync(lambda: drill.shop().read() == drill.acknowledged, WAIT_S)

    drill.found(release("itme"))
    drill.shop().plan()
    wait_until_sync(lambda: drill.group.replicas["a"].report().timers_kept == 3, WAIT_S)
    drill.advice(
        "timer-failing",
        "correct the command",
        "Deploy the fix",
        "A switch retries the kept timers",
        "`raftyard timers --retry`",
        "`raftyard timers --discard`",
    )
    drill.deploy(release("item"))
    wait_for("undone")
    problem = drill.advice("timer-failing", "Shop.hand_over", "waits for an operator")
    assert "no label" not in problem.remedy
    assert '{"item": "retried"}' in drill.raftyard("timers")
    assert json.loads(drill.raftyard("timers", "--json"))["kept"] == 2
    discard = "timers", "--discard", "--command=Shop.hand_over"
    assert "need a --command" in drill.invoke("timers", "--discard").output
    assert "such as" in drill.invoke("timers", "--discard", "--command=hand_over").output
    assert "with any quotes" in drill.invoke(*discard, "--timer-key=discarded").output
    drill.raftyard(*discard, '--timer-key="discarded"')
    assert drill.raftyard("timers", "--retry") == "kept timers due again: 1\n"
    wait_for("retried")
    drill.ends_well()


@pytest.mark.drill("PRODUCTION.md#roll-back")
@pytest.mark.parametrize("remedy", ["drop", "cancel"])
def test_a_release_that_has_added_the_command_of_a_timer_is_rolled_back(drill, remedy):
    commands = """
    @command
    def plan(self): context.schedule(self.remind, every=1, key="k")
    @command
    def remind(self): pass"""
    commands = commands.replace("every=1", "after=3600") if remedy == "drop" else commands
    drill.found(drill.release(adding(commands)), size=1)
    drill.shop().plan()
    rollback = "switch", "--machine", f"{drill.release().__name__}:Shop", "--timeout", WAIT_S
    refusal = drill.invoke(*rollback)
    assert refusal.exit_code == 1
    assert ('__dropped__ = ["remind"]' in refusal.output) == (remedy == "drop")
    if remedy == "drop":
        output = drill.invoke(*rollback, "--skip-call=remind").output
        assert "only if it has --skip-call remind" in output
        drill.switch(drill.release(adding('__dropped__ = ["remind"]')))  # it replaces that switch
    else:
        assert "context.cancel" in refusal.output
        dropping = drill.release(adding('__dropped__ = ["remind"]'))
        drill.group.replicas["a"].backup(backup := drill.group.directory / "backup")
        checked = CliRunner().invoke(
            main, ["check", f"{dropping.__name__}:Shop", f"--against={backup}"]
        )
        assert "timer of remind never ends" in checked.output
        drill.deploy(drill.release(adding("@command\n    def remind(self): context.cancel('k')")))
        wait_until_sync(lambda: "remind" not in drill.raftyard("timers"), WAIT_S)
    drill.ends_well()


@pytest.mark.drill("time-zone-unknown")
def test_a_host_lacks_the_zone_of_a_timer(drill, monkeypatch):
    daily = "context.daily(dates.time(9), zoneinfo.ZoneInfo('Europe/Berlin'))"
    commands = f"""
    @command
    def plan(self): context.schedule(self.wake, every={daily}, key="k")
    @command
    def wake(self): pass"""
    drill.found(drill.release(adding(commands)), size=1)
    drill.shop().plan()

    def no_zone(name):
        raise ZoneInfoNotFoundError(name)

    with monkeypatch.context() as host:
        host.setattr("consensus.machines.timers.local_times.ZoneInfo", no_zone)
        drill.restart("a")
        drill.advice("time-zone-unknown", "tzdata", "restart this member")
    drill.restart("a")
    drill.ends_well()
    assert "Shop.wake" in drill.raftyard("timers")


def consume(drill, name="mail", **options):
    return [event.value for event in subscribe(drill.shop(), name=name, idle_s=1, **options)]


@pytest.mark.drill("consumer-stuck", "consumer-behind")
def test_consumers_do_not_run(drill, monkeypatch):
    monkeypatch.setattr("consensus.services.events.history.EVENTS_MAX", 2)
    monkeypatch.setattr("consensus.services.events.history.UNCONSUMED_MAX", 10)
    drill.found(drill.release())
    for name in "run", "moved", "removed":
        consume(drill, name)
    for _ in range(8):
        drill.add()
    with monkeypatch.context() as impatient:
        impatient.setattr("consensus.report.STUCK_CONSUMER_S", 0.5)
        drill.advice("consumer-stuck", "Start the consumer", "consumer move", "consumer remove")
        drill.advice("consumer-behind", "Run the consumer, or remove it")
        assert consume(drill, "run") == drill.acknowledged[1:]
        drill.raftyard("consumer", "move", "moved", "--after", "now")
        drill.raftyard("consumer", "remove", "removed")
        wait_until_sync(lambda: not drill.group.replicas["a"].report().problems, WAIT_S)
    drill.ends_well()


@pytest.mark.drill("consumer-missed-events")
def test_a_consumer_has_missed_events(drill, monkeypatch):
    monkeypatch.setattr("consensus.services.events.history.EVENTS_MAX", 2)
    monkeypatch.setattr("consensus.services.events.history.UNCONSUMED_MAX", 10)
    drill.found(drill.release())
    consume(drill)
    for _ in range(15):
        drill.add()
    drill.advice("consumer-missed-events", "skip_missed=True")
    assert consume(drill, skip_missed=True)[-1] == drill.acknowledged[-1]
    drill.ends_well()
