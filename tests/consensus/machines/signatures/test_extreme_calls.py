"""What is accepted before the log can be applied, whatever the arguments are."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus import Entry, InvalidCommand, MethodMachine, command
from consensus.codec import ValueCodec
from consensus.machines.signatures.encoding import CALL_DEPTH_MAX, Call, decode_call
from tests.statemachines.builtin import MACHINES
from tests.statemachines.driver import refused, snapshot_bytes


class Echo(MethodMachine):
    @command
    def echo(self, value, other=1):
        return value


def nested(depth, value=1):
    for _ in range(depth):
        value = [value]
    return value


EXTREMES = [
    *(10**5000, -(10**4299), [10**5000], {"a": 10**4299}, 2**64),
    *(float("nan"), [float("inf")], {float("nan"): 1}, 1e308),
    *("\ud800", {"\udc00": "\ud800"}, "\0", nested(90), nested(150)),
]


@pytest.mark.parametrize("kind", MACHINES)
def test_no_extreme_argument_halts_a_ready_made_machine(kind):
    machine, results = kind(), []
    for method in kind._raftyard_methods:
        ordinary = {
            name: "a" if str in method.types.get(name, ()) else 1 for name in method.by_name
        }
        for name in method.by_name:
            for value in EXTREMES:
                call = Call(method.name, {**ordinary, name: value})
                if method.mark.kind == "query":
                    machine.query(call.encode(ValueCodec()))
                    continue
                try:
                    logged = kind._raftyard_methods.prepare(call.encode(ValueCodec()))
                except InvalidCommand:
                    continue
                results.append(machine.apply(Entry(1, len(results) + 1, 0, logged)))
    assert any(map(refused, results))
    restored = kind()
    restored.restore(snapshot_bytes(machine))
    assert snapshot_bytes(restored) == snapshot_bytes(machine)


@pytest.mark.parametrize("kind", MACHINES)
def test_a_huge_integer_that_was_logged_as_checked_is_refused(kind):
    method = next(
        each for each in kind._raftyard_methods if each.by_name and each.mark.kind == "command"
    )
    arguments = dict.fromkeys(method.by_name, 10**5000)
    logged = Call(method.name, arguments, checked=True).encode(None)
    assert refused(kind().apply(Entry(1, 1, 0, logged)))
    with pytest.raises(TypeError, match="must be"):
        kind.encode(method.name, **arguments)


@given(st.text('[]{}"\\é'), st.integers(-3, 3))
def test_only_brackets_outside_strings_count_as_nesting(text, excess):
    value = [text, {text: "[" * 200}, nested(CALL_DEPTH_MAX - 3 + excess, text)]
    data = json.dumps({"method": "echo", "args": {"value": value}}, ensure_ascii=False).encode()
    if excess > 0:
        with pytest.raises(InvalidCommand, match="nests deeper"):
            decode_call(data)
    else:
        assert decode_call(data).arguments == {"value": value}


@pytest.mark.parametrize("value", [["a"] * 30_000, [("a",)] * 5_000])
def test_the_arguments_of_a_large_call_are_logged_as_they_were_received(value):
    received = Call("echo", {"value": value}).encode(ValueCodec()).replace(b'"a"', b'"a" ')
    logged = Echo._raftyard_methods.prepare(received)
    assert logged.startswith(received.rpartition(b',"method"')[0])
    assert decode_call(logged).checked
    assert Echo().apply(Entry(1, 1, 0, logged)) == value


def test_a_large_call_with_two_sets_of_arguments_is_checked_with_those_that_are_logged():
    first = json.dumps({"value": "a" * 100_000})
    received = f'{{"args":{first},"method":"echo","args":{{"value":2}}}}'.encode()
    assert Echo().apply(Entry(1, 1, 0, Echo._raftyard_methods.prepare(received))) == 2
