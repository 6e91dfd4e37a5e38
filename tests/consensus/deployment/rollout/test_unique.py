"""Unique constraints on real members: a release that adds one, migrations, and restores."""

from dataclasses import dataclass

import pytest

from consensus import (
    IncompatibleProgram,
    MethodMachine,
    Table,
    UniqueViolation,
    check_release,
    command,
    migration,
    query,
)
from tests.consensus.deployment.rollout.groups import roll
from tests.consensus.deployment.switch.groups import advice

pytestmark = pytest.mark.slow

PRIVATE = "private@example.org"


@dataclass
class User:
    email: str


class Plain(MethodMachine, label="v1", auto_switch=True):
    def __init__(self):
        self.users = Table()

    @command
    def put(self, key, email):
        self.users[key] = User(email)

    @command
    def change(self, key, email):
        self.users[key].email = email

    @query
    def repeated(self):
        return [email for email, count in self.users.count_by("email").items() if count > 1]


class Unique(Plain, label="v2", renamed_from="Plain"):
    def __init__(self):
        self.users = Table(unique=["email"])


class NewVersion(Unique, version=2, renamed_from="Plain"):
    pass


class CustomState(Unique, renamed_from="Plain"):
    def load_state(self, state):
        self.users = state["users"]


class IdleMigration(Unique, version=2, renamed_from="Plain"):
    @migration(2)
    def nothing(self):
        pass


class IdleRows(Unique, version=2, renamed_from="Plain"):
    @staticmethod
    @migration(2, rows="users")
    def nothing(key, user):
        return user


class Repairing(Unique, version=3, renamed_from="Plain"):
    @migration(2)
    def add_another(self):
        self.users[3] = User(PRIVATE)

    @staticmethod
    @migration(3, rows="users")
    def number(key, user):
        return user if key == 1 else User(f"{key}.{user.email}")


def with_duplicate(replica_group, size=1):
    group = replica_group(Plain, size=size)
    for key in 1, 2:
        group.proxy(Plain).put(key, PRIVATE)
    group.settle()
    return group


def assert_enforced(group, program):
    for name in group.names:
        users = group.proxy(program, member=name)
        for call in lambda: users.put(9, PRIVATE), lambda: users.change(2, PRIVATE):  # noqa: B023
            with pytest.raises(UniqueViolation) as raised:
                call()
            assert raised.value.fields == ("email",)
        assert users.repeated() == []


@pytest.mark.parametrize("program", [Unique, NewVersion, CustomState, IdleMigration, IdleRows])
def test_a_duplicate_stops_the_release_until_it_is_corrected(
    replica_group, tmp_path, caplog, program
):
    group, backup = with_duplicate(replica_group), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    group.stop()
    cause = "two rows of users would have the same email"
    for source in backup, group.directory / "a":
        with pytest.raises(IncompatibleProgram, match=cause) as raised:
            check_release(program(), source)
        assert PRIVATE not in str(raised.value)
    if program in (IdleMigration, IdleRows):
        group.start(machines=(program,), wait=False)
        assert PRIVATE not in advice(group, f"was not deployed.*{cause}").string
        assert group.problems()
        group.stop()
    else:
        with pytest.raises(IncompatibleProgram, match=cause):
            group.start(machines=(program,))
    assert PRIVATE not in caplog.text

    group.start(machines=(Plain,))
    assert group.proxy(Plain).repeated() == [PRIVATE]
    group.proxy(Plain).change(2, "other")
    roll(group, program)
    assert_enforced(group, program)


def test_the_last_migration_can_remove_the_duplicates(replica_group, tmp_path):
    group, backup = with_duplicate(replica_group, size=3), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    assert check_release(Repairing(), backup) == []
    roll(group, Repairing)
    assert_enforced(group, Repairing)
    group.restart()
    assert_enforced(group, Repairing)
    group.restore(backup, size=1, machines=[Repairing])
    assert_enforced(group, Repairing)


def test_a_restore_checks_the_rows(replica_group, tmp_path):
    group, backup = with_duplicate(replica_group), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    with pytest.raises(IncompatibleProgram, match="violate a new constraint"):
        group.restore(backup, size=1, machines=[Unique])


@pytest.mark.parametrize("program", [Unique, IdleRows])
def test_a_duplicate_that_arrives_during_the_rollout_stops_it(replica_group, program):
    group = replica_group(Plain)
    group.proxy(Plain).put(1, PRIVATE)
    group.settle()
    roll(group, program, "a")
    group.stop("b")
    group.proxy(Plain, member="c").put(2, PRIVATE)
    group.start("b", machines=(program,), wait=False)
    advice(group, "would have the same email")
    group.proxy(Plain, member="c").put(3, PRIVATE)  # the previous release continues
    assert group.problems()


def test_a_changed_constraint_needs_a_new_label(replica_group, tmp_path):
    class SameLabel(Plain, label="v2", version=2, renamed_from="Unique"):
        pass

    replica_group(Unique, size=1).replicas["a"].backup(backup := tmp_path / "backup")
    (finding,) = check_release(SameLabel(), backup)
    assert finding.severity == "blocker" and "unique constraint users(email)" in finding
