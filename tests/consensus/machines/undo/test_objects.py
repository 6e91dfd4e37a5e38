"""The undo of unusual machines and objects, and what a caller sees of a failed inner command."""

import contextlib
import ctypes
import functools
import gc
import io
from collections import deque
from dataclasses import dataclass

import pytest

from consensus import MethodMachine, Refused, command
from consensus.machines.undo import access
from statemachines import Map


@pytest.fixture(autouse=True, params=[True, False], ids=["shortcut", "no shortcut"])
def shortcut(request, monkeypatch):
    monkeypatch.setattr(access.fast_paths, "ENABLED", request.param)


@dataclass
class Row:
    n: int = 0


class Plain(MethodMachine):
    @command
    def run(self, function):
        return function(self)

    @command
    def fail(self, function):
        raise Refused(function(self))

    @staticmethod
    @functools.lru_cache(2)
    def square(number):
        return number * number


class Slotted(Plain):
    __slots__ = ("items", "other")


class Direct(Plain):
    def __getattribute__(self, name):
        return object.__getattribute__(self, name)


class Dumping(Plain):
    def __init__(self):
        self.handles = ctypes.pointer(ctypes.c_int()), io.StringIO()

    def dump_state(self):
        return self.items


def change(machine):
    machine.items.append(2)
    machine.other = getattr(machine, "handles", None) and 1


@pytest.mark.parametrize("kind", [Slotted, Direct, Dumping])
def test_a_machine_that_keeps_its_attributes_in_its_own_way(kind):
    machine = kind()
    machine.items = [1]
    with pytest.raises(Refused):
        machine.fail(change)
    assert machine.items == [1] and not hasattr(machine, "other")


def test_a_machine_inside_a_machine():
    def outer(it):
        it.part.run(change)
        with contextlib.suppress(Refused):
            it.part.fail(change)
        return [*it.part.items]

    machine = Plain()
    machine.part = Plain()
    machine.part.items = []
    with pytest.raises(Refused, match=r"^\[2\]$"):
        machine.fail(outer)
    assert machine.part.items == []


def test_a_subclass_of_a_built_in_machine():
    class Settings(Map):
        @command
        def move(self, old, new):
            value = self.get(old)["value"]
            self.delete(old)
            self.put(new, value)

    settings = Settings()
    settings.put("a", 1)
    before = settings.items(), settings.size()
    with pytest.raises(Refused):
        settings.move("a", "")
    assert (settings.items(), settings.size()) == before


def test_a_cached_function_keeps_its_results():
    Plain.square.cache_clear()
    Plain.square(1), Plain.square(2)
    with pytest.raises(Refused):
        Plain().fail(lambda it: it.square(5) + it.square(6))
    assert Plain.square(1) == 1


def test_arrays_are_refilled_and_other_compiled_objects_are_replaced():
    numpy = pytest.importorskip("numpy")

    def spoil(it):
        it.values[0] = it.first[0] + it.dice[0][0].random()

    machine = Plain()
    machine.values, machine.dice = numpy.zeros(3), ((numpy.random.default_rng(1),),)
    machine.first, machine.same = numpy.broadcast_to(machine.values, 3), [machine.dice[0][0]]
    with pytest.raises(Refused):
        machine.fail(spoil)
    assert machine.values.tolist() == [0, 0, 0] and machine.same[0] is machine.dice[0][0]
    assert machine.same[0].random() == numpy.random.default_rng(1).random()


def new_and_old(machine):
    machine.rows["new"] = Row()
    machine.rows["new"].n = machine.rows["old"].n = 1
    return machine.rows["new"], machine.rows["old"]


def test_an_exception_has_the_values_with_which_it_was_raised():
    machine = Plain()
    machine.rows = {"old": Row()}
    with pytest.raises(Refused) as raised:
        machine.fail(new_and_old)
    assert raised.value.args == ((Row(1), Row(1)),) and machine.rows == {"old": Row(0)}


def test_a_caught_exception_leads_to_the_state_and_keeps_its_new_objects():
    def outer(it):
        try:
            it.fail(new_and_old)
        except Refused as error:
            new, old = error.args[0]
            old.n += 10 * new.n

    machine = Plain()
    machine.rows = {"old": Row()}
    machine.run(outer)
    assert machine.rows == {"old": Row(10)}


def try_each(machine, function):
    for _ in machine.items:
        with contextlib.suppress(Refused):
            machine.fail(function)


@pytest.mark.parametrize(
    "items, function",
    [({1: 1, 2: 2}, lambda it: it.items.pop(1)), ({1, 2}, lambda it: it.items.add(3))],
)
@pytest.mark.parametrize("generation", [0, 1], ids=["young", "old"])
def test_a_loop_fails_if_an_inner_command_has_changed_its_keys(items, function, generation):
    machine = Plain()
    machine.items = items.copy()
    with pytest.raises(RuntimeError, match="changed size during iteration"):
        machine.run(lambda it: try_each(it, lambda it: (function(it), gc.collect(generation))))
    assert machine.items == items


@pytest.mark.parametrize("items", [{0: 1, 1: 2}, deque([1, 2])], ids=["dict", "deque"])
def test_a_loop_continues_if_an_inner_command_has_changed_a_value(items):
    def assign(it):
        it.items[0] = 9

    machine = Plain()
    machine.items = items.copy()
    machine.run(lambda it: try_each(it, assign))
    assert machine.items == items
