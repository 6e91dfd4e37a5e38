"""A member keeps the files of a state that it discards, and takes the state of the others."""

import json
import shutil
from pathlib import Path

import pytest

from consensus import Position, StateMachine, command
from consensus.engines.native.policy import MemberPolicy
from consensus.errors import DataDamaged
from consensus.machines.adapter import adapter_of
from consensus.services import discarded
from consensus.statemachine import BytesSnapshot
from consensus.storage.kept_copies import prune
from tests.consensus.services.failures.machines import Shelf, Table
from tests.waiting import wait_until_sync

slow = pytest.mark.slow


class Careless(StateMachine):
    """Overwrites its only file when it is discarded."""

    member = ""

    def open_storage(self, directory):
        self.path = directory / "state"
        if not self.path.exists():
            self.discard()
        if self.path.read_text() == "damaged":
            raise DataDamaged("the file is damaged")

    def discard(self):
        self.path.write_text("[0, 0]")

    def position(self):
        return Position(*json.loads(self.path.read_text()))

    def apply(self, entry):
        self.path.write_text(json.dumps([entry.index, entry.term]))

    def query(self, request):
        return None

    def snapshot(self):
        return BytesSnapshot(b"")

    def restore(self, data):
        pass


def report_damage(replica):
    replica._started().read(lambda runner: runner.node.rebuild("A page is damaged."))


def kept(group, name):
    return discarded.kept_directories(group.directory / name / "machines")


@pytest.mark.parametrize("is_link", [False, True])
def test_no_discard_overwrites_a_kept_state(tmp_path, is_link):
    directory, machine = tmp_path / "Careless", Careless()
    (tmp_path / ("disk" if is_link else "Careless")).mkdir()
    if is_link:
        directory.symlink_to("disk")
    machine.open_storage(directory)
    for text in "damaged", "[0, 0]", "[5, 1]", "[6, 1]":
        machine.path.write_text(text)
        discarded.set_aside(adapter_of(machine), directory, is_open=text != "damaged")
        machine.discard()

    def texts():
        return [(each / "state").read_text() for each in discarded.kept_directories(tmp_path)]

    assert texts() == ["damaged", "[5, 1]", "[6, 1]"]
    assert directory.is_symlink() == is_link
    prune(tmp_path)
    assert texts() == ["damaged", "[6, 1]"]


@slow
def test_the_file_of_a_plain_machine_is_kept_while_no_other_member_runs(members):
    group = members(Careless)
    group["a"]._run(lambda node: node.propose(b"one"))
    group.stop("b", "c")
    before = (group.directory / "a/machines/Careless/state").read_text()
    report_damage(group["a"])
    wait_until_sync(lambda: kept(group, "a"), 60)
    assert [(each / "state").read_text() for each in kept(group, "a")] == [before] != ["[0, 0]"]


@slow
def test_rebuilds_keep_the_first_and_the_last_state(members):
    group = members(Table)
    for item in "xyz":
        group.proxies["a"].add(item)
        wait_until_sync(lambda: group["a"].health(), 60)
        group["a"].rebuild()
    wait_until_sync(lambda: [each.name for each in kept(group, "a")] == ["1", "3"], 60)
    assert all(any(each.glob("state-*.sqlite")) for each in kept(group, "a"))
    assert group.states() == [["x", "y", "z"]] * 3


@slow
def test_members_that_are_all_damaged_name_the_damage_the_files_and_the_remedy(members):
    group = members(Table)
    group.proxies["a"].add("only copy")
    assert group.states() == [["only copy"]] * 3
    group.stop()
    for name in "abc":  # alone, so that no other member repairs it
        group.start(name)
        report_damage(group[name])
        wait_until_sync(lambda name=name: kept(group, name), 60)
        group.stop()
    group.start()
    for name, replica in group.replicas.items():
        text = " ".join(replica.health(0.1).problems)
        for part in "A page is damaged", str(*kept(group, name)), "--force-new-cluster":
            assert part in text
    group.stop()
    group.start("a", force_new_cluster=True)
    assert group.states() == [["only copy"]]


def changed(machine):
    """Return a release of a machine whose command ``add`` has another effect."""

    @command
    def add(self, item: str) -> None:
        machine.add(self, item.upper())

    return type(machine.__name__, (machine,), {"add": add, "__module__": machine.__module__})


def damage_beginning(path):
    path.write_bytes(b"damaged!" * 4 + path.read_bytes()[32:])


@slow
@pytest.mark.parametrize(
    ("machine", "pattern", "damage"),
    [
        (Table, "machines/Table/state-*", Path.unlink),
        (Table, "machines/Table/state-*.sqlite", damage_beginning),
        (Table, "checkpoint", damage_beginning),
        (Shelf, "snap/*.snap", damage_beginning),
    ],
)
def test_a_member_that_has_lost_a_state_does_not_replay_its_log(members, machine, pattern, damage):
    group = members(machine)
    group.proxies["a"].add("old")
    assert group.states() == [["old"]] * 3
    group.stop()
    paths = list((group.directory / "a").glob(pattern))
    assert paths
    for path in paths:
        damage(path)
    group.machines = [changed(machine)]
    group.start("a")  # discards the damaged files, which the next start does not find
    assert "waits for a healthy member's copy" in " ".join(group["a"].status().problems)
    group.stop()
    group.start()
    group.proxies["a"].add("new")
    assert [each.read() for each in group.proxies.values()] == [["old", "NEW"]] * 3


@slow
def test_the_only_member_replays_its_log_after_it_has_lost_a_state(members):
    group = members(Table, size=1)
    group.proxies["a"].add("old")
    group.stop()
    damage_beginning(group.directory / "a/checkpoint")
    group.start()
    assert group.states() == [["old"]]


@slow
def test_a_founder_that_starts_late_takes_the_state(members, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # as 0.12 has founded groups
    group = members(Shelf, start=False)
    group.start("b", "a")
    group.proxies["a"].add("old")
    group.machines = [changed(Shelf)]
    group.start("c")
    assert group.proxies["c"].read() == ["old"]


@slow
@pytest.mark.parametrize("deletes_files", [False, True])
def test_a_checkpoint_that_a_snapshot_covers_is_no_lost_state(members, deletes_files, caplog):
    group = members(Shelf, Table, snapshot_entries=5)
    group.callers["a"][1].add("row")
    for machines, skipped in ([Shelf], ["Table"]), ([Shelf, Table], []):
        group.stop()
        if deletes_files:
            for name in "abc":
                shutil.rmtree(group.directory / name / "machines", ignore_errors=True)
        group.machines = machines
        group.start(skip_calls=skipped)
        for _ in range(30):
            count = group.proxies["a"].add("item")
    assert count == 60
    assert deletes_files or caplog.text.count("no machine on disk any more") == 3
