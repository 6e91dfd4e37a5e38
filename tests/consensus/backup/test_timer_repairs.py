"""A repair that leaves out a command undoes its changes of timers, and no others."""

from datetime import time, timedelta
from zoneinfo import ZoneInfo

from consensus import LogFilter, MethodMachine, Replay, command, context, query
from consensus.testing import ReplicaGroup


class Reminders(MethodMachine):
    def __init__(self):
        self.sent = []

    @command
    def remind(self, text: str, hours: int, key: str | None = None) -> None:
        context.schedule(self.send, text, after=timedelta(hours=hours), key=key)

    @command
    def remind_daily(self, text: str) -> None:
        context.schedule(self.send, text, every=context.daily(time(9), ZoneInfo("UTC")), key=text)

    @command
    def withdraw(self, key: str) -> None:
        context.cancel(key)

    @command
    def send(self, text: str) -> None:
        self.sent.append(text)

    @query
    def read(self) -> list:
        return sorted(self.sent)


def test_skipped_commands_set_replace_and_cancel_no_timer(tmp_path):
    with ReplicaGroup(Reminders, size=1, parent=tmp_path, timeout_s=60) as group:
        reminders = group.proxy(Reminders)
        reminders.remind("wrong", 1)
        reminders.remind("unrelated", 1)
        reminders.remind("replaced", 2, "first")
        reminders.remind("wrong", 30, "first")
        reminders.remind("cancelled", 30, "wrong cancellation")
        reminders.withdraw("wrong cancellation")
        reminders.remind_daily("daily")
        group.advance(timedelta(days=1))
        assert reminders.read() == ["daily", "unrelated", "wrong"]
        replica = group.replicas["a"]
        wrong = [
            each.index
            for name, text in (("remind", '"wrong"'), ("withdraw", "wrong"))
            for each in replica.read_log(LogFilter(command=name, contains=text))
        ]
        assert len(wrong) == 3
        group.stop("a")
        with Replay(Reminders(), replica.directory, skip=wrong) as replay:
            assert replay.machine.read() == ["daily", "unrelated"]
            replay.save(tmp_path / "repaired")
        group.restore(tmp_path / "repaired", size=1)
        group.advance(timedelta(days=1))
        expected = ["cancelled", "daily", "daily", "replaced", "unrelated"]
        assert group.proxy(Reminders).read() == expected
