"""The comparison of modules around a command reports data, and not the caches of Python."""

import functools
import sys
import types

import chaos.api
from consensus import MethodMachine, command
from consensus.services.checks.modules import ProgramModules
from consensus.services.checks.unstored import UnstoredVariables

SEEN = []


@functools.singledispatch
def note(value):
    SEEN.append(value)


class Notes(MethodMachine):
    @command
    def add(self):
        note(1)


def test_the_cache_of_a_generic_function_is_no_variable():
    variables = UnstoredVariables(notes := Notes(), ["add"], [])
    with variables.around_command():
        notes.add()
    assert [each.label for each in variables.newly_changed()] == [f"{__name__}.SEEN"]


def test_the_packages_of_a_raftyard_checkout_are_not_compared():
    program = ProgramModules(Notes, ["add"], [])
    assert program.variables_of(chaos.api) is None
    assert "SEEN" in program.variables_of(sys.modules[__name__])


SCRIPT = """
from consensus import MethodMachine, command

SEEN, results, _ = [], [], 0


class Cart:
    count = 0

    def put(self):
        type(self).count += 1


class Shop(MethodMachine):
    def __init__(self):
        self.cart = Cart()

    @command
    def add(self):
        for _ in range(2):
            self.cart.put()
            SEEN.append(1)
"""


def test_the_variables_of_a_running_script_are_not_the_work_of_a_command(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "__main__", script := types.ModuleType("__main__"))
    script.__file__ = str(path := tmp_path / "shop.py")
    path.write_text(SCRIPT)
    exec(compile(SCRIPT, path, "exec"), vars(script))
    variables = UnstoredVariables(shop := script.Shop(), ["add"], [])
    with variables.around_command():
        shop.add()
        exec("for _ in range(5): results.append(answer := 1)", vars(script))
    assert {each.label for each in variables.newly_changed()} == {"__main__.SEEN", "Cart.count"}
