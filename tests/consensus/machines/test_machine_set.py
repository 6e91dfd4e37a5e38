"""Several machines in one log."""

from datetime import date

import pytest

from consensus import Entry, InvalidCommand, MachineSet
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.unknown_calls import UnknownCall
from consensus.machines.signatures.encoding import encode_call
from consensus.statemachine import NodeContext
from consensus.testing import StateMachineContract
from statemachines import Counter
from tests.consensus.machines.boxes import Box


class TestContract(StateMachineContract):
    def make_machine(self, directory):
        return MachineSet(visits=Counter(), box=Box())

    def commands(self):
        put = Box().prepare_command(Box.encode("put", value={"a", "b", date(2024, 1, 1)}))
        return [
            b"visits " + Counter.encode("add"),
            b"box " + put,
            b"visits " + Counter.encode("add"),
        ] * 2

    def queries(self):
        return [b"visits " + Counter.encode("read")]


def test_a_json_call_names_its_machine():
    machines = MachineSet(a=Counter(), b=Counter())
    assert machines.apply(Entry(1, 1, 1, machines.prepare_command(encode_call("b.add", {})))) == 1
    assert [machines.query(encode_call(f"{name}.read", {})) for name in "ab"] == [0, 1]
    with pytest.raises(InvalidCommand, match="one of the machines a, b"):
        machines.prepare_command(encode_call("add", {}))


def test_state_of_an_unknown_machine_is_discarded_only_on_request():
    source = MachineSet(a=Box(), b=Box("b"), never_called=Box())
    entry = Entry(1, 1, 1, b"a " + Box.encode("put", value="a" * 100_000))
    source.apply(entry)
    data = b"".join(source.snapshot().chunks())
    machines = MachineSet(b=(kept := Box()))
    for use in (lambda: machines.restore(data), lambda: machines.apply(entry)):
        with pytest.raises(UnknownCall, match=r'skip_calls=\["a"\]'):
            use()
    adapter_of(machines).attach(NodeContext(skipped_calls=frozenset("a")))
    machines.restore(data)
    assert "refused" in machines.apply(entry) and kept.value == "b"
    with pytest.raises(ValueError, match="not a complete snapshot"):
        machines.restore(data[:-4])


def test_a_large_call_reaches_its_machine_with_and_without_a_name():
    machines = MachineSet(box=Box())
    for method in "put", "box.put":
        command = machines.prepare_command(encode_call(method, {"value": "x" * 200_000}))
        assert command.startswith(b'box {"args"') and command.endswith(b'"method":"put"}')
