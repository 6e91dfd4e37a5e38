"""Ordinary classes, objects inside themselves, columns, and classes that have changed."""

import dataclasses
import json
import random
import subprocess
from collections import defaultdict
from datetime import date
from typing import NamedTuple

import attrs
import msgspec
import pydantic
import pytest

from consensus import ConsensusError, Entry, InvalidCommand, MethodMachine, command
from consensus.backup.untagged import loads_untagged
from consensus.codec import ClassTable, InvalidValue, Level, ValueCodec
from consensus.codec.state.hashing import hash_steps
from consensus.codec.state.reader import read_steps
from consensus.codec.state.sampling import check_sample
from consensus.machines.queries.lookups import default_sizes, undo_defaults
from consensus.machines.signatures.encoding import Call
from consensus.services.descriptions.shapes import changed_meaning, shapes_of
from tests.consensus.codec import ordinary
from tests.consensus.codec.ordinary import CODEC, Holder, Node, Order, chain_of
from tests.consensus.codec.states import finish, written

OLD_CODEC = CODEC.at_level(Level.TAGGED_2)


def read(data, size=50_000, codec=CODEC):
    return finish(read_steps((data[at : at + size] for at in range(0, len(data), size)), codec))


def hashes(state, codec=CODEC):
    return finish(hash_steps(state, codec))


def test_ordinary_objects_work_as_arguments():
    ordinary.check_values(CODEC.loads(CODEC.dumps(ordinary.values())))


@pytest.mark.slow
@pytest.mark.parametrize("size", [7, 1_000_000])
def test_ordinary_objects_are_restored_with_the_same_hashes(size):
    state = ordinary.state()
    assert state["node"].guard  # a cached property that cannot be stored
    check_sample(state, CODEC)
    data = written(state, CODEC)
    for found in read(data, size), CODEC.loads(data.decode()):
        assert hashes(found) == hashes(state) == hashes(state, OLD_CODEC)
        ordinary.check_state(found)
    assert "$ref" in json.dumps(loads_untagged(data.decode()))


@pytest.mark.parametrize("name", sorted(ordinary.values().keys() - {"orders"}))
def test_a_default_of_level_3_has_no_text_for_the_log(name):
    with pytest.raises(TypeError):
        OLD_CODEC.dumps(ordinary.values()[name])


def graph(seed, size):
    rng, nodes = random.Random(seed), [Node(0)]
    for number in range(1, size):
        nodes.append(Node(number % 50, rng.choice(nodes[-3:])))
    for node in nodes:
        node.peers.update(rng.sample(nodes, 2))
    return {"root": nodes[0], "nodes": nodes}


def edges(nodes):
    at = {id(node): number for number, node in enumerate(nodes)}
    return [
        (
            each.name,
            at.get(id(each.parent)),
            [at[id(child)] for child in each.children],
            sorted(at[id(peer)] for peer in each.peers),
        )
        for each in nodes
    ]


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 80])
def test_a_graph_keeps_its_edges_and_its_hash_covers_them(size):
    state = graph(size, size)
    found = read(written(state, CODEC), 4_099)
    assert edges(found["nodes"]) == edges(state["nodes"]) and found["root"] is found["nodes"][0]
    assert hashes(found) == hashes(state) == hashes(graph(size, size))
    found["nodes"][-1].parent = found["nodes"][-1]
    assert hashes(found) != hashes(state)


@pytest.mark.slow
def test_a_chain_can_be_longer_than_the_stack():
    node, length = read(written([chain_of(1_100)], CODEC))[0], 1
    while node.children:
        node, length = node.children[0], length + 1
    assert length == 1_100


def test_only_declared_classes_are_constructed():
    for family in ("object", "copy", "type", "class", "error"):
        for name in ("Popen", "Path", "Holder", "OrderedDict", "print", "SystemExit"):
            with pytest.raises(InvalidValue):
                CODEC.loads(f'{{"$":"{family} {name}","$":{{"call":["true"]}}}}')
    machine = type("Importing", (), {"__module__": __name__, "Popen": subprocess.Popen})
    with pytest.raises(ConsensusError, match="does not know the class Popen"):
        ValueCodec(ClassTable(machine)).loads('{"$":"object Popen","$":{}}')
    for text in ('"joined","$":[]', '"empty 0","$":[]', '"columns date","$":[]'):
        with pytest.raises(InvalidValue):
            CODEC.loads(f'{{"$":{text}}}')


def test_a_default_that_is_an_ordinary_object_keeps_its_identity():
    class Defaults(Holder):
        missing = Node("missing")

        @command
        def is_default(self, value=missing):
            return value is self.missing

    logged = Defaults._raftyard_methods.prepare(Defaults.encode("is_default"))
    assert Defaults().apply(Entry(1, 1, 0, logged)) is True


def test_many_records_are_written_as_columns():
    orders = [Order(number) for number in range(3_000)]
    orders[700].note = "another attribute"
    orders[1_400:1_403] = [None, Node("a"), Order(list(range(10_000)))]
    state = {"list": orders, "dict": {str(n): Order(n) for n in range(900)}, "one": orders[2_000]}
    data = written(state, CODEC)
    assert b'"columns class Order"' in data
    found = read(data, 20_011)
    assert hashes(found) == hashes(state) and found["one"] is found["list"][2_000]
    assert found["list"][700].note == "another attribute"
    assert loads_untagged(data.decode())["dict"] == loads_untagged(CODEC.dumps(state["dict"]))


def test_columns_can_have_shared_records_and_other_values():
    orders = '{"$":"columns class Order","$":{"number":[1,2],"__shared__":[null,0]}}'
    others = '{"$":"columns ref","$":[0]},{"$":"columns date","$":["2030-01-02"]}'
    found = read(f'{{"$":"joined","$":[{orders},{others}]}}'.encode())
    assert found == [Order(1), Order(2), Order(2), date(2030, 1, 2)] and found[1] is found[2]


def release(style, fields, renamed=None):
    """Return a record class and the codec of a machine that has it."""
    annotations, defaults = dict.fromkeys(fields, str), dict.fromkeys(fields, "")
    namespace = {"__annotations__": annotations, "__module__": __name__, **defaults}
    if style == "tuple":
        kind = NamedTuple("User", list(annotations.items()))
        kind.__new__.__defaults__ = tuple(defaults.values())
    else:
        base = {"struct": msgspec.Struct, "model": pydantic.BaseModel}.get(style, object)
        kind = type(base)("User", (base,), namespace)
        decorate = {"attrs": attrs.define, "slots": dataclasses.dataclass(slots=True)}
        kind = {**decorate, "dict": dataclasses.dataclass}.get(style, lambda kind: kind)(kind)
    if renamed:
        kind.__renamed_fields__ = renamed
    return kind, ValueCodec(ClassTable(type("Users", (), {"User": kind, "__module__": "users"})))


STYLES = ["attrs", "slots", "dict", "tuple", "struct", "model"]


@pytest.mark.parametrize("count", [1, 900])
@pytest.mark.parametrize("style", STYLES)
def test_fields_can_be_added_and_removed(style, count):
    (old, old_codec), (new, codec) = release(style, ["a", "b"]), release(style, ["a", "c"])
    found = read(written([old(a="1", b="2") for _ in range(count)], old_codec), codec=codec)
    assert [(type(each), each.a, each.c) for each in found] == [(new, "1", "")] * count


@pytest.mark.parametrize("style", STYLES)
def test_both_releases_agree_about_a_renamed_field(style):
    old, old_codec = release(style, ["mail", "name"])
    new, codec = release(style, ["email", "name"], {"mail": "email"})
    before, after = {"a": [old(mail="a@b")]}, {"a": [new(email="a@b")]}
    assert read(written(before, old_codec), codec=codec) == after
    assert read(written(after, codec), codec=old_codec) == before
    assert hashes(before, old_codec) == hashes(after, codec)
    shapes = [shapes_of(each)["User"] for each in (old_codec, codec)]
    assert not changed_meaning("User", *shapes, ())


def test_a_new_call_with_an_unknown_field_is_refused_and_a_logged_one_is_applied():
    (old, old_codec), (new, _) = release("attrs", ["a", "b"]), release("attrs", ["a"])
    kind = type("Users", (Holder,), {"User": new})
    call = Call("keep", {"value": old("1", "2")}, checked=True).encode(old_codec)
    with pytest.raises(InvalidCommand, match="no field 'b'"):
        kind._raftyard_methods.prepare(call)
    (machine := kind()).apply(Entry(1, 1, 0, call))
    assert machine.value == new("1")


def test_keys_that_a_query_has_added_are_removed():
    class Bank(MethodMachine):
        def __init__(self):
            self.totals = defaultdict(list, a=[1])
            self.accounts = {number: Node(defaultdict(int)) for number in range(1_000)}

    bank = Bank()
    before = hashes(vars(bank))
    sizes = default_sizes(bank, CODEC, {"account": 500, "other": [1]})
    assert (bank.totals["b"], bank.accounts[500].name["EUR"]) == ([], 0)
    undo_defaults(sizes)
    assert hashes(vars(bank)) == before
