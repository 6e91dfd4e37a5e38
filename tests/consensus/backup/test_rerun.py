"""A replay that reruns commands of another label converts each value once."""

import pytest

from consensus import ConfigError, MethodMachine, Replay, command, context, migration, query
from consensus.backup.history import read_history
from consensus.member.durable import DurableGroupMachine, read_checkpoint
from consensus.testing import ReplicaGroup, disks
from statemachines import SqliteMachine

OPTIONS = {"size": 1, "checking": False, "timeout_s": 30}


def in_memory(version, factor=100):
    class Seats(MethodMachine, label=f"v{version}", version=version):
        def __init__(self):
            self.taken = self.reminders = 0

        @command
        def take(self):
            self.taken += 100 if version == 2 else 1
            context.schedule(self.remind, after=60)
            context.emit("taken")

        @command
        def remind(self):
            self.reminders += 1

        @query
        def read(self):
            return self.taken

        @query
        def reminded(self):
            return self.reminders

        if version == 2:

            @migration(2)
            def convert(self):
                self.taken *= factor
                context.schedule(self.remind, after=60)
                context.emit("converted")

    return Seats


def on_disk(version, factor=100):
    class Seats(SqliteMachine, label=f"v{version}"):
        migrations = ("CREATE TABLE seats (n)", f"UPDATE seats SET n = n * {factor}")[:version]

        @command
        def take(self):
            self.db.execute("INSERT INTO seats VALUES (?)", [100 if version == 2 else 1])

        @query
        def read(self):
            return self.db.execute("SELECT sum(n) FROM seats").fetchone()[0]

    return Seats


@pytest.mark.slow_variants
@pytest.mark.parametrize(("program", "first"), [(in_memory, 99), (in_memory, 1), (on_disk, 1)])
def test_pending_migrations_run_first(tmp_path, program, first):
    with ReplicaGroup(program(1), **OPTIONS) as group:
        seats, directory = group.proxy(program(1)), group.directory / "a"
        seats.take()
        group.restart()
        seats.take()
        group.stop(crash=True)
        migrates = (program, first) != (in_memory, 1)  # a new machine begins at its version
        if migrates:
            with pytest.raises(ConfigError, match="of Seats has failed"):
                Replay(program(2, None)(), directory, rerun_from=first, uncommitted=True).close()
        with Replay(program(2)(), directory, rerun_from=first, uncommitted=True) as replay:
            replay.save(tmp_path / "backup")
            events = replay._node.group.machine.events.read("Seats", 0, 9)
        group.restore(tmp_path / "backup", size=1, machines=[program(2)])
        seats.take()
        assert seats.read() == 300
        if program is in_memory and migrates:
            assert len({position for position, _ in events}) == 3
            group.advance(120)
            assert seats.reminded() == 4


@pytest.mark.slow
@pytest.mark.parametrize("loses_power", [False, True] if disks.IS_SUPPORTED else [False])
def test_the_advised_rerun_needs_no_backup_of_a_machine_on_disk(
    tmp_path, monkeypatch, caplog, loses_power
):
    """The log of an old group does not begin with its first command."""
    monkeypatch.setattr(DurableGroupMachine, "is_checkpoint_due", lambda _: False)
    with ReplicaGroup(on_disk(1), power_loss=loses_power, **OPTIONS) as group:
        seats, directory = group.proxy(on_disk(1)), group.directory / "a"
        seats.take()
        group.replicas["a"].backup(tmp_path / "first")
        group.restore(tmp_path / "first", size=1)
        seats.take()
        group.restart()
        seats.take()
        seats.take()
        group.lose_power() if loses_power else group.stop(crash=True)
        for snapshot in directory.glob("snap/*.snap"):
            snapshot.unlink()
        first = read_checkpoint(directory).position.index + 1
        for other in {"rerun_from": first + 1}, {"rerun_from": first, "skip": [first]}:
            with pytest.raises(ConfigError, match="Begin with a backup"):
                Replay(on_disk(2)(), directory, uncommitted=True, **other).close()
        with Replay(on_disk(2)(), directory, rerun_from=first, uncommitted=True) as replay:
            replay.save(tmp_path / "backup")
        assert "keep the effects" in caplog.text
        group.restore(tmp_path / "backup", size=1, machines=[on_disk(2)])
        seats.take()
        assert seats.read() == 500


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("program", "name"), [(in_memory, "@migration(2)"), (on_disk, "SQL script 2")]
)
def test_a_logged_migration_keeps_its_place_with_a_warning(caplog, program, name):
    with ReplicaGroup(program(1), **OPTIONS) as group:
        group.proxy(program(1)).take()
        group.switch(program(2))
        group.stop()
        with Replay(program(2)(), group.directory / "a", rerun_from=1) as replay:
            assert replay.machine.read() == 10_000
    assert caplog.text.count(f"the log runs {name} of Seats after commands") == 1


def test_omitting_a_command_that_may_be_acknowledged_is_a_warning(caplog):
    with ReplicaGroup(in_memory(1), **OPTIONS) as group:
        group.proxy(in_memory(1)).take()
        history = read_history(group.directory / "a")
        with pytest.MonkeyPatch.context() as patch:
            # A crash can precede the write of the commit index.
            history.commit_index = history.last_index - 1
            patch.setattr("consensus.backup.replay.read_history", lambda _: history)
            Replay(in_memory(1)(), history.directory, rerun_from=1).close()
    assert "are left out" in caplog.text
