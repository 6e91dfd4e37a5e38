"""An undo and a migration leave each object as a snapshot would restore it."""

import threading
import weakref
from dataclasses import dataclass
from typing import ClassVar

import pytest

from consensus import MethodMachine, Table, command, migration
from consensus.codec.kinds.levels import class_names_in
from consensus.machines.adapter import adapter_of
from consensus.machines.commands import prepared
from consensus.machines.state.attributes import copy_state
from consensus.statemachine import run_steps
from consensus.types import Entry
from tests.consensus.codec import ordinary
from tests.consensus.codec.tables import apply, saved


class SoldOut(Exception):
    def __init__(self, item):
        super().__init__(f"{item} is sold out")


class Zähler:
    count = 0

    def __deepcopy__(self, copies):
        return self


class Outside:
    def __init__(self):
        self.values = weakref.WeakKeyDictionary()

    def __get__(self, record, kind):
        return 0 if record is None else self.values.get(record, 0)

    def __set__(self, record, value):
        self.values[record] = value


@dataclass(eq=False)
class Gauge:
    level: int = Outside()


class Shop(MethodMachine, version=2):
    counters: ClassVar[list] = []

    def __init__(self, migration_fails=False):
        self.migration_fails = migration_fails
        self.error, self.rows = SoldOut("tea"), Table({1: SoldOut("tea")})
        self.counters.append(Zähler())
        self.counters[0].shop = self

    @command(atomic=True)
    def fail(self):
        self.counters[0].count += 1
        raise ValueError

    @migration(2)
    def convert(self):
        if self.migration_fails:
            self.counters[0].count += 1
            raise ValueError


def check_untouched(shop):
    assert [str(shop.error), str(shop.rows[1])] == ["tea is sold out"] * 2
    assert vars(shop.counters[0]) == {"shop": shop}


def test_the_undo_of_a_command_alters_nothing():
    apply(shop := Shop(), "fail")
    check_untouched(shop)


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("fails", [False, True])
def test_a_migration_alters_nothing_even_before_the_activation(is_large, fails, monkeypatch):
    monkeypatch.setattr(prepared, "is_large", lambda state: is_large)
    adapter = adapter_of(shop := Shop(fails))
    adapter.time.release, versions = (0, 8), adapter.versions
    versions.active, versions.may_leave_loop = 1, True
    run_steps(adapter.apply_steps([Entry(1, 2, 1, versions.pending_command(is_new=False))]))
    assert versions.active == (1 if fails else 2)
    check_untouched(shop)


def test_a_helper_that_cannot_be_stored_stays_the_same_object():
    shop = Shop()
    shop.helper = helper = Zähler()
    helper.lock = threading.Lock()
    apply(shop, "fail")
    assert shop.helper is helper
    check_untouched(shop)


def test_every_kind_of_object_and_cycle_is_copied():
    holder = ordinary.Holder()
    holder.value = ordinary.state()
    copied = copy_state(holder, strict=True).attributes["value"]
    ordinary.check_state(copied)
    assert [name for name in copied if copied[name] is holder.value[name]] == ["pattern"]


def test_a_snapshot_has_a_field_that_a_descriptor_keeps_outside_its_instance():
    shop = Shop()
    vars(shop).clear()
    shop.gauge = Gauge(7)
    assert b'"level":7' in saved(shop)


def test_a_non_ascii_class_is_found_in_an_event_or_result():
    codec = Shop._raftyard_methods.codec
    assert codec.class_of(codec.dumps(Zähler())) is Zähler
    assert class_names_in(codec.dumps((Zähler(),))) == {"Zähler"}
