"""Commands, queries and attributes may have the names of the base class's methods."""

import copy
import dataclasses
import pickle

import attrs
import pytest

from consensus import MachineSet, MethodMachine, Node, command, proxy, query
from consensus.engines.local import LocalEngine, LocalLog
from consensus.machines.adapter import adapter_of
from consensus.testing import RecordingMachine

NAMES = [name for name in dir(MethodMachine) if not name.startswith("_")]


def tickets(write="write", read="read", attribute="value", **more):
    def __init__(self):
        setattr(self, attribute, 0)

    def set_value(self, value: int):
        setattr(self, attribute, value)

    def get_value(self):
        return getattr(self, attribute)

    methods = {"__init__": __init__, write: command(set_value), read: query(get_value)}
    return type("Tickets", (MethodMachine,), {**methods, **more})


async def assert_replicates(kind, write="write", read="read"):
    """One member applies a command, and another restores its snapshot in the other layout."""
    log = LocalLog()
    async with Node(kind(), LocalEngine("a", log)) as one:
        await getattr(proxy(one, kind), write).aio(7)
        one.engine.compact()
        async with Node(MachineSet(Tickets=kind()), LocalEngine("b", log)) as other:
            for node in one, other:
                assert await getattr(proxy(node, kind), read).aio() == 7


@pytest.mark.slow_variants
@pytest.mark.parametrize("name", NAMES)
async def test_any_name_works_as_command_query_and_attribute(name):
    await assert_replicates(tickets(write=name), write=name)
    await assert_replicates(tickets(read=name), read=name)
    await assert_replicates(tickets(attribute=name))
    await assert_replicates(tickets(attribute=name, __slots__=(name,)))


async def test_properties_and_methods_with_other_parameters_override_nothing():
    await assert_replicates(
        tickets(position=property(lambda self: 3), close=lambda self, ticket: ticket, snapshot=None)
    )


async def test_an_undecorated_method_overrides_also_below_a_command_of_its_name():
    closed = []

    class Tickets(tickets(close=lambda self: closed.append(True))):
        @command
        def close(self, value):
            self.value = value

    await assert_replicates(Tickets, write="close")
    assert len(closed) == 2


@pytest.mark.parametrize(
    "decorate", [attrs.define, attrs.frozen, dataclasses.dataclass(slots=True)]
)
def test_class_arguments_survive_the_addition_of_slots(decorate):
    @decorate
    class Tally(MethodMachine, renamed_from="Counter", atomic=True):
        entry: list

        @command
        def fail(self):
            self.entry.append(1)
            raise ValueError

    tally = Tally([])
    with pytest.raises(ValueError):
        tally.fail()
    assert (adapter_of(tally).default_name, tally.entry) == ("Counter", [])


class Cell(tickets()):
    pass


@pytest.mark.parametrize(
    "clone", [copy.copy, copy.deepcopy, lambda m: pickle.loads(pickle.dumps(m))]
)
async def test_a_copy_of_a_machine_belongs_to_no_node(clone):
    async with Node(Cell(), LocalEngine()) as node:
        other = clone(node.machine)
        other.write(5)
        assert (other.read(), node.machine.read()) == (5, 0)


def test_a_class_attribute_can_be_named_like_the_table_of_methods():
    class Till(MethodMachine):
        _methods = ("card", "cash")
        accepts = query(lambda self, method: method in self._methods)

    assert Till().query(Till.encode("accepts", method="card")) is True


async def test_a_class_decorator_can_add_an_override():
    closed, kind = [], tickets()
    kind.close = lambda self: closed.append(True)
    await assert_replicates(kind)
    assert len(closed) == 2


def test_overrides_are_known_before_the_first_instance():
    kind = tickets(close=lambda self: None, snapshot=3)
    _, owners = vars(kind)["_raftyard_overrides"]
    assert owners == {"close": kind}
    assert adapter_of(kind()).owners is owners


def test_a_mock_in_the_class_is_called_after_the_first_instance(monkeypatch):
    calls = []
    kind = tickets(close=lambda self: calls.append("close"))
    earlier = adapter_of(kind())
    with monkeypatch.context() as patch:
        patch.setattr(kind, "close", lambda self: calls.append("replaced"))
        patch.setattr(kind, "dump_state", lambda self: "added")
        earlier.close()
        assert adapter_of(kind()).dump_state() == "added"
    earlier.close()
    assert calls == ["replaced", "close"]
    assert adapter_of(kind()).dump_state() == {"value": 0}


def test_a_mock_on_a_plain_machine_is_called():
    machine, calls = RecordingMachine(), []
    adapter = adapter_of(machine)
    machine.close = lambda: calls.append("close")
    adapter.close()
    assert calls == ["close"]
