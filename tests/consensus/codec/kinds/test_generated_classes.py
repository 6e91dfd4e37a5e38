"""What ``copy.deepcopy`` keeps of a generated class, a snapshot keeps, or it names the class."""

from __future__ import annotations

import copy
import dataclasses
from collections import Counter, OrderedDict, UserDict, UserList, deque
from typing import Any

import attrs
from hypothesis import example, given, settings
from hypothesis import strategies as st

from consensus import MethodMachine
from consensus.codec.corrections import as_release
from consensus.codec.kinds.records import stored_attributes
from consensus.errors import SnapshotFailed
from consensus.runtime.releases import RELEASE_0_3
from consensus.statemachine import run_steps

SEQUENCES, MAPPINGS = (list, deque, UserList), (dict, OrderedDict, Counter, UserDict)
BASES = (object, *SEQUENCES, *MAPPINGS, set, Exception, KeyError, OSError)
STYLES = ("plain", "slots", "dataclass", "attrs")
VALUES = st.sampled_from([0, "text", None, (1, 2), [3], {"b": 1, "a": 2}, b"\xff"])
ATTRIBUTES = st.dictionaries(st.sampled_from(["z", "m", "a", "_p"]), VALUES)


def create(base: Any, style: str, attributes: dict[str, Any], counts: bool) -> Any:
    """Return an instance of a new class. With ``counts`` it counts the items that it receives."""
    members: dict[str, Any] = {"__module__": __name__, "__doc__": "A generated class."}
    names = [*attributes, "added"]
    if style == "slots":
        members["__slots__"] = names
    elif style != "plain":
        members["__annotations__"] = dict.fromkeys(names, Any)
    adding = "append" if base in SEQUENCES else "__setitem__"

    def add(self: Any, *arguments: Any) -> None:
        self.added = getattr(self, "added", 0) + 1
        getattr(base, adding)(self, *arguments)

    if counts and base in SEQUENCES + MAPPINGS:
        members[adding] = add
    kind = type(base)("Generated", (base,), members)
    if style == "dataclass":
        kind = dataclasses.dataclass(init=False)(kind)
    elif style == "attrs":
        kind = attrs.define(init=False, weakref_slot=False)(kind)
    value = kind("reason") if issubclass(base, Exception) else kind()
    for name, item in {**copy.deepcopy(attributes), "added": 0}.items():
        setattr(value, name, item)
    if base in SEQUENCES:
        value.append(5)
    elif base in MAPPINGS:
        value["key"] = 5
    elif base is set:
        value.add(5)
    return value


def facts(value: Any) -> dict[Any, Any]:
    """Return what a program can observe, each fact under its own key."""
    found: dict[Any, Any] = {("attribute", k): repr(v) for k, v in stored_attributes(value).items()}
    found["order"] = list(getattr(value, "__dict__", ()))
    found["args"] = getattr(value, "args", None)
    if isinstance(value, (*SEQUENCES, *MAPPINGS, set)):
        found["items"] = list(value.items() if isinstance(value, MAPPINGS) else value)
    return found


def machine_for(value: Any) -> Any:
    members = {"__module__": __name__, "Generated": type(value)}
    return type(MethodMachine)("Holder", (MethodMachine,), members)


@settings(max_examples=150, deadline=None)
@given(st.sampled_from(BASES), st.sampled_from(STYLES), ATTRIBUTES, st.booleans())
@example(Exception, "attrs", {"z": 1}, False)
@example(UserList, "dataclass", {}, False)
@example(list, "plain", {"z": 1, "a": 2}, True)
def test_a_snapshot_keeps_what_deepcopy_keeps(
    base: Any, style: str, attributes: dict[str, Any], counts: bool
) -> None:
    value = create(base, style, attributes, counts)
    holder = machine_for(value)
    machine, restarted = holder(), holder()
    machine.value, before = value, facts(value)
    try:
        restarted.restore(b"".join(machine.snapshot().chunks()))
    except (TypeError, SnapshotFailed) as error:
        refusal = str(error)
    else:
        after = facts(restarted.value)
        try:
            copied = facts(copy.deepcopy(value))
        except TypeError, AttributeError:
            copied = {}
        kept = [key for key in before if key[0] == "attribute" or copied.get(key) == before[key]]
        assert {key: after.get(key) for key in kept} == {key: before[key] for key in kept}
        assert run_steps(restarted.hash_steps()) == run_steps(machine.hash_steps())
        return
    assert "Generated" in refusal


def test_records_in_a_long_list_keep_their_own_order_of_attributes() -> None:
    first = create(object, "dataclass", {"z": 1, "a": 2}, False)
    second = copy.copy(first)
    second.z = vars(second).pop("z")
    holder = machine_for(first)
    machine, restarted = holder(), holder()
    machine.value = [copy.copy(each) for each in [first, second] * 200]
    restarted.restore(b"".join(machine.snapshot().chunks()))
    assert list(map(facts, restarted.value)) == list(map(facts, machine.value))


def test_commands_encode_and_decode_as_release_0_3_until_the_activation() -> None:
    error = create(Exception, "slots", {"z": 1}, False)
    cart = create(list, "plain", {"z": 1}, True)
    with as_release(RELEASE_0_3):
        assert machine_for(error)._raftyard_methods.codec.dumps(error).endswith('[["reason"],{}]}')
        codec = machine_for(cart)._raftyard_methods.codec
        assert '{"added":1,"z":1}' in codec.dumps(cart)
        assert codec.loads(codec.dumps(cart)).added == 2
