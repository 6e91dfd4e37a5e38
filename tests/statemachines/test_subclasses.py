"""Subclasses of ready-made machines keep the attributes that they add."""

import functools
import itertools
import json
import logging
import threading
from collections import defaultdict

import pytest

from consensus import Entry, Refused, Replica, command, migration, query
from consensus.backup.show import state_json
from consensus.machines.adapter import adapter_of
from consensus.machines.signatures.encoding import encode_call
from consensus.statemachine import NodeContext, digest_steps, run_steps
from consensus.testing import ReplicaGroup
from statemachines import Map, Queue
from tests.interop import free_ports
from tests.statemachines.builtin import MACHINES
from tests.statemachines.driver import Driver, pieces, snapshot_bytes
from tests.statemachines.subclasses import Jobs, Notes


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
@pytest.mark.slow_variants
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


UNSET = object()


class Guarded:
    def __init__(self):
        self.lock, self.count = threading.Lock(), 0


class Limited(Queue):
    def __init__(self):
        super().__init__()
        self.limit = UNSET
        self.log, self.format = logging.getLogger("limited"), functools.partial(str)
        self.cache = {"lock": threading.Lock()}

    @command
    def set_limit(self, limit: int | None) -> None:
        self.log.debug(self.format(limit))
        self.limit = UNSET if limit is None else limit

    @command
    def delete_limit(self) -> None:
        del self.limit

    @command(atomic=True)
    def refuse(self) -> None:
        self.limit = 1
        raise Refused("no")

    @query
    def read(self) -> int | None:
        return None if self.limit is UNSET else self.limit


class LimitedWithHook(Limited):
    def load_state(self, state):
        super().load_state(state)


class LimitedInSlot(Limited):
    __slots__ = ("limit",)


@pytest.mark.parametrize("kind", [Limited, LimitedWithHook, LimitedInSlot])
def test_a_helper_is_stored_while_a_command_has_replaced_it(kind):
    driver, other = Driver(lambda: attached(kind)), attached(kind)
    empty = snapshot_bytes(other)
    for limit in 5, None, 6:
        driver.do("set_limit", limit=limit)
        other.restore(snapshot_bytes(driver.machine))
        assert other.read() == limit and hash_of(other) == hash_of(driver.machine)
        assert (snapshot_bytes(other) == empty) == (limit is None)
    driver.do("delete_limit")
    other.restore(snapshot_bytes(driver.machine))
    assert not hasattr(other, "limit")
    other.restore(empty)
    assert other.limit is UNSET and snapshot_bytes(other) == empty


def test_helpers_stay_out_after_an_undone_command_and_a_change_by_the_program(caplog):
    with ReplicaGroup(Limited, size=1) as group:
        limited = group.proxy(Limited)
        with pytest.raises(Refused):
            limited.refuse()
        limited.set_limit(5)
        group.restart()
        assert limited.read() == 5
    machine = attached(Limited)
    empty = snapshot_bytes(machine)
    machine.cache["a"] = 1
    assert snapshot_bytes(machine) == snapshot_bytes(machine) == empty
    assert caplog.text.count("Limited.cache has changed") == 1


@pytest.mark.parametrize(
    ("create", "change"),
    [
        (lambda: defaultdict(lambda: 0), lambda it: it["a"]),
        (lambda: [threading.Lock(), *[0] * 999], lambda it: it.__setitem__(500, 1)),
    ],
)
@pytest.mark.slow_variants
def test_the_log_is_kept_if_a_changed_collection_cannot_be_stored(create, change):
    class Changing(Queue):
        def __init__(self):
            super().__init__()
            self.helper, self.calls = create(), 0

        @command
        def change(self) -> int:
            change(self.helper)
            self.calls += 1
            return self.calls

    with ReplicaGroup(Changing, size=1, checking=False) as group:
        for calls in 1, 2:
            assert group.proxy(Changing).change() == calls
            (problem,) = group.problems()
            assert "cannot be stored, so the log is kept" in problem and "'helper'" in problem
            group.restart()


@pytest.mark.parametrize(
    ("create", "change"), [(Guarded, lambda it: setattr(it, "count", 1)), (itertools.count, next)]
)
def test_another_changed_helper_causes_a_warning_and_prevents_no_snapshot(create, change, caplog):
    class Measured(Queue):
        def __init__(self):
            super().__init__()
            self.metrics = create()

        @command
        def change(self) -> None:
            change(self.metrics)

    driver = Driver(lambda: attached(Measured))
    empty = snapshot_bytes(driver.machine)
    driver.do("change")
    assert snapshot_bytes(driver.machine) == snapshot_bytes(driver.machine) == empty
    assert caplog.text.count("Measured.metrics has changed") == 1


def test_a_helper_that_is_derived_from_the_rows_does_not_prevent_snapshots():
    class Seen(Map):
        def reset(self):
            super().reset()
            self.seen = defaultdict(lambda: False)

        @command
        def touch(self, key: str) -> None:
            self.put(key, 1)
            self.seen[key] = True

        def load_row(self, key, row):
            super().load_row(key, row)
            self.seen[key] = True

    driver, other = Driver(lambda: attached(Seen)), attached(Seen)
    driver.do("touch", key="a")
    other.restore(snapshot_bytes(driver.machine))
    assert other.seen == {"a": True}
