"""Subclasses of ready-made machines keep the attributes that they add."""

import json
import threading

import attrs
import pytest

from consensus import Entry, Replica, command, migration, query
from consensus.backup.show import state_json
from consensus.machines.adapter import adapter_of
from consensus.machines.calls import encode_call
from consensus.machines.codec import NeedsUpgrade
from consensus.statemachine import NodeContext, digest_steps, run_steps
from statemachines import Map, Queue
from tests.interop import free_ports
from tests.statemachines.driver import Driver, pieces, snapshot_bytes
from tests.statemachines.test_any_machine import MACHINES


class Notes:
    def __init__(self):
        super().__init__()
        self.lock = threading.Lock()
        self.notes = self.same_notes = []

    @command
    def note(self, text: str, count: int = 1) -> None:
        with self.lock:
            self.notes += [(text,)] * count

    @query
    def noted(self) -> list:
        return self.same_notes


class Jobs(Notes, Queue):
    pass


class IndexedMap(Map):
    """Derives an attribute from the rows."""

    def __init__(self):
        self.loaded = []
        super().__init__()

    def load_row(self, key, row):
        super().load_row(key, row)
        self.loaded.append(key)


def attached(kind, context=None):
    machine = kind()
    adapter_of(machine).attach(context or NodeContext())
    return machine


def hash_of(machine):
    return run_steps(digest_steps(run_steps(adapter_of(machine).hash_steps())))


@pytest.mark.parametrize("count", [1, 5_000])
@pytest.mark.parametrize("base", MACHINES)
def test_added_attributes_are_in_snapshots_and_hashes(base, count):
    kind = type(base.__name__, (Notes, base), {})
    driver, other = Driver(lambda: attached(kind)), attached(kind)
    empty, lock = snapshot_bytes(other), other.lock
    assert (empty, hash_of(other)) == (snapshot_bytes(base()), hash_of(base()))
    driver.do("note", text="a", count=count)
    assert hash_of(driver.machine) != hash_of(other)
    other.restore(snapshot_bytes(driver.machine))
    assert other.notes == [("a",)] * count and other.notes is other.same_notes
    assert hash_of(driver.machine) == hash_of(other) and other.lock is lock
    other.restore(empty)
    assert other.notes == [] and other.lock is lock


def test_a_snapshot_has_the_attributes_of_its_own_time():
    driver = Driver(lambda: attached(Jobs))
    driver.do("push", item=1)
    driver.do("note", text="a", count=20_000)
    snapshot = driver.machine.snapshot()
    driver.do("note", text="b")
    shown = json.loads("".join(state_json(pieces(b"".join(snapshot.chunks()), 4096))))
    assert len(shown["rows"]) == 1 and shown["state"]["notes"] == [["a"]] * 20_000


def test_the_log_is_kept_while_a_member_could_not_read_the_attributes():
    context = attrs.evolve(NodeContext(), members_are_current=lambda: False)
    driver = Driver(lambda: attached(Jobs, context))
    driver.do("push", item=1)
    assert snapshot_bytes(driver.machine).startswith(b'["Jobs",1,')
    driver.do("note", text="a")
    with pytest.raises(NeedsUpgrade):
        driver.machine.snapshot()


def test_attributes_that_are_derived_from_rows_survive_a_snapshot_without_attributes():
    driver, other = Driver(lambda: attached(IndexedMap)), attached(IndexedMap)
    driver.do("put", key="a", value=1)
    for _ in range(2):
        other.restore(snapshot_bytes(driver.machine))
    assert other.loaded == ["a"]


@pytest.mark.slow
def test_added_attributes_survive_a_restart_and_a_backup(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"

    def start(directory, **options):
        replica = Replica(address, directory=tmp_path / directory, timeout_s=60, **options)
        return replica, replica.replicate(Jobs())

    replica, jobs = start("a")
    with replica:
        jobs.push(1)
        jobs.note("a")
        replica.backup(tmp_path / "backup")
    for replica, jobs in start("a"), start("b", restore=tmp_path / "backup"):
        with replica:
            assert (jobs.noted(), jobs.size()["free"]) == ([("a",)], 1)
            assert not replica.status().problems


class Settings(Map, version=2, renamed_from="Map"):
    def __init__(self):
        super().__init__()
        self.reasons = []

    @migration(2)
    def add_default(self):
        self.put("colour", "blue")


def test_a_subclass_takes_over_the_data_of_its_base_class_in_checking_mode(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    for key, machine in enumerate([Map, Settings, Settings]):
        replica = Replica(address, directory=tmp_path, timeout_s=60, checking=True)
        settings = replica.replicate(machine())
        with replica:
            settings.put(str(key), key)
            assert not replica.status().problems
            found = [settings.get(each) for each in ("0", "colour")]
    assert [each["value"] for each in found] == [0, "blue"]


def test_the_former_class_reads_the_snapshot_of_a_renamed_one():
    driver, former = Driver(lambda: attached(Settings)), Map()
    driver.do("put", key="a", value=1)
    former.restore(snapshot_bytes(driver.machine))
    assert snapshot_bytes(former) == snapshot_bytes(driver.machine)


@pytest.mark.parametrize("checked", [False, True])
def test_a_logged_call_that_release_0_1_0_has_refused_is_refused_again(checked):
    adapter = adapter_of(Queue())
    adapter.attach(NodeContext())
    command = encode_call("push", {"item": "a", "delay_ms": 5}, checked=checked)
    result = adapter.apply(Entry(1, 1, 1000, command))
    assert ("0.1.0 has refused" in str(result)) != checked
    assert adapter.takes_only_calls
