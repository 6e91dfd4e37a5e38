"""Migration scripts in the data of release 0.12.0, next to its members, and in a crash."""

import contextlib
import json
import shutil
import subprocess
import sys

import pytest

from consensus import check_release
from consensus.launcher.ports import free_addresses
from tests.statemachines.sqlite.schema_changes.shop import REBUILD, RECIPE, SCHEMA, STATE
from tests.statemachines.sqlite.schema_changes.shops import shop
from tests.upgrade.releases import PRESENT, RELEASE_0_12, released
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

PROGRAM = """
import contextlib, json, os, sys
from consensus import ConsensusError, ReadFailed, Replica
from statemachines import Database

scripts, options, directory, own, members = json.loads(sys.argv[1])

class Shop(Database, **{"label": "", **options}):  # a program without source has no default
    migrations = scripts

    @classmethod
    def define_functions(cls, functions):
        functions.create_function("crash", 0, lambda: "CRASH" in os.environ and os._exit(9))

replica = Replica(own, members, directory, timeout_s=60)
shop = replica.replicate(Shop())
with contextlib.suppress(ReadFailed):
    replica.start()
for line in sys.stdin:
    try:
        print(json.dumps(eval(line)), flush=True)
    except ConsensusError as error:
        print(json.dumps(str(error)), flush=True)
replica.stop()
"""


class Member:
    """A process that evaluates the expressions which it is asked."""

    def __init__(self, release, *arguments):
        command = [sys.executable, "-c", PROGRAM, json.dumps(arguments)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen(command, cwd=release.tree, text=True, **pipes)

    def ask(self, expression):
        print(expression, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def wait_for(self, scripts, orders):
        expected = [[scripts, orders]]
        wait_until_sync(lambda: self.ask(f"shop.query({STATE!r})") == expected, 60, str(expected))

    def wait_for_problem(self, text):
        wait_until_sync(lambda: text in self.ask("str(replica.status().problems)"), 60, text)

    def stop(self):
        self.process.communicate(timeout=60)

    def kill(self):
        with self.process:
            self.process.kill()


@pytest.fixture
def start(tmp_path):
    addresses = free_addresses(3)

    def run(release, *scripts, number=0, size=1, **options):
        directory = str(tmp_path / str(number))
        member = Member(release, scripts, options, directory, addresses[number], addresses[:size])
        cleanup.callback(member.kill)
        return member

    with contextlib.ExitStack() as cleanup:
        yield run


@pytest.fixture
def old():
    return released(RELEASE_0_12)


def test_logged_migrations_replay_as_before(start, old, tmp_path):
    """The first rebuild has deleted the orders, and the second one has failed."""
    scripts = SCHEMA, REBUILD, f"INSERT INTO orders VALUES (7, NULL); {RECIPE}"
    member = start(old, *scripts)
    member.wait_for_problem("migration 3 of Shop failed")
    member.ask("shop.execute('INSERT INTO orders (customer) VALUES (1)')")
    member.wait_for(2, 1)
    member.kill()
    shutil.rmtree(tmp_path / "0" / "machines")  # as if a power loss had taken the unsynced file
    (tmp_path / "0" / "checkpoint").unlink(missing_ok=True)
    member = start(PRESENT, *scripts[:2], "SELECT 'corrected'")
    member.wait_for(3, 1)
    assert member.ask("shop.query('SELECT * FROM orders')") == [[1, 1]]


@pytest.mark.parametrize(
    "labels", [({}, {}), ({"label": "1"}, {"label": "2", "auto_switch": True})]
)
def test_the_first_command_after_the_upgrade_can_be_the_recipe(start, old, labels):
    member = start(old, SCHEMA, **labels[0])
    member.wait_for(1, 3)
    member.stop()
    start(PRESENT, SCHEMA, RECIPE, **labels[1]).wait_for(2, 3)


def test_a_trial_rejects_the_drop_while_the_old_package_can_still_return(start, old):
    member = start(old, SCHEMA, label="1")
    member.wait_for(1, 3)
    member.stop()
    member = start(PRESENT, SCHEMA, REBUILD, label="2", auto_switch=True)
    member.wait_for_problem("would change the rows of orders")
    member.stop()
    start(old, SCHEMA, label="1").wait_for(1, 3)


def test_a_check_against_old_data_has_the_rules_of_the_real_migration(start, old, tmp_path):
    member, backup = start(old, SCHEMA), tmp_path / "backup"
    member.wait_for(1, 3)
    member.ask(f"bool(replica.backup({str(backup)!r}))")
    assert "migration 2" not in str(check_release(shop(SCHEMA, RECIPE)(), backup))
    assert "would change the rows of orders" in str(check_release(shop(SCHEMA, REBUILD)(), backup))


def test_in_a_mixed_group_the_recipe_fails_everywhere_until_the_last_upgrade(start, old):
    members = [
        start(release, SCHEMA, RECIPE, number=number, size=3)
        for number, release in enumerate([old, old, old])
    ]
    members[0].wait_for(1, 3)
    for number in range(3):
        members[number].stop()
        members[number] = start(PRESENT, SCHEMA, RECIPE, number=number, size=3)
        if number == 0:
            members[0].wait_for_problem("needs Raftyard 0.13 on all members")
        for member in members:
            member.wait_for(1 if number < 2 else 2, 3)


def test_an_old_member_applies_the_migrations_of_a_new_leader_s_switch(start, old):
    """They have an activation header, which the leaders of 0.12 do not write."""
    scripts = SCHEMA, "DELETE FROM customers WHERE id = 2"
    members = [start(old, SCHEMA, number=number, size=3, label="1") for number in range(3)]
    for member in members:
        member.wait_for(1, 3)
    for member in members:
        member.stop()
    options = {"size": 3, "label": "2", "auto_switch": True}
    members = [start(PRESENT, *scripts, number=number, **options) for number in range(2)]
    wait_until_sync(lambda: members[0].ask("replica.status().engine.leader"), 60, "a new leader")
    members.append(start(old, *scripts, number=2, **options))
    for member in members:
        member.wait_for(2, 1)
    assert members[2].ask("replica.status().engine.leader != own")


def test_a_crash_within_the_recipe_loses_nothing(start, monkeypatch):
    script = RECIPE.replace("ALTER", "SELECT crash(); ALTER")
    monkeypatch.setenv("CRASH", "1")
    assert start(PRESENT, SCHEMA, script).process.wait(60) == 9
    monkeypatch.delenv("CRASH")
    member = start(PRESENT, SCHEMA, script)
    member.wait_for(2, 3)
    member.ask("shop.execute('DELETE FROM customers WHERE id = 2')")
    member.wait_for(2, 1)
