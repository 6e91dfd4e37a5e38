"""A type that a method's name hides is checked in new calls, and the log keeps its effect."""

import dataclasses
import enum

import pytest

from consensus import InvalidCommand, MethodMachine, Node, command, context, proxy, query
from consensus.codec import InvalidValue
from consensus.codec.corrections import as_release
from consensus.engines.local import LocalEngine
from consensus.machines.signatures.encoding import decode_call, encode_call
from consensus.runtime.releases import RELEASE_0_7


class Notes(MethodMachine):
    @query
    def dict(self):
        return vars(self)

    @command
    def label(self, labels: dict):  # each Python finds the method above
        self.labels = labels

    @command
    def tag(self, tags: list[str]):  # Python finds the method below
        self.tags = tags

    @command
    def label_later(self, labels):
        context.schedule(self.label, labels, after=60)

    @query
    def list(self):
        return []


async def test_a_new_call_and_a_new_timer_are_checked():
    async with Node(Notes(), LocalEngine()) as node:
        notes = proxy(node, Notes)
        for call in notes.label, notes.tag:
            with pytest.raises(InvalidCommand, match="must be"):
                await call.aio("home")
        with pytest.raises(TypeError, match="must be dict"):
            await notes.label_later.aio("home")
        await notes.tag.aio(["home"])
        assert await notes.dict.aio() == {"tags": ["home"]}


def test_what_the_previous_release_has_accepted_is_applied():
    table = Notes._raftyard_methods
    calls = {"label": {"labels": "home"}, "tag": {"tags": "home"}}
    for method, arguments in calls.items():
        with as_release(RELEASE_0_7):  # as a command that sets a timer before the activation
            logged = table.prepare(encode_call(method, arguments))
        assert table.resolve(decode_call(logged))[1] == arguments
        with pytest.raises(InvalidCommand):
            table.prepare(logged)


class Order:
    class Status(enum.Enum):
        NEW = 1

    class Unnamed(enum.Enum):
        NEW = 1


@dataclasses.dataclass
class Entry:
    tags: "list[str]"  # each Python finds the method in a text
    status: Order.Status

    def list(self):
        return self.tags


def test_a_class_is_read_by_the_name_that_an_earlier_python_has_stored():
    codec = Notes._raftyard_methods.codec
    written = codec.dumps(Order.Status.NEW)
    assert codec.loads('{"$":"class Status","$":1}') is Order.Status.NEW
    assert codec.dumps(Order.Status.NEW) == written == '{"$":"class Order.Status","$":1}'
    with pytest.raises(InvalidValue):  # no Python has used that name
        codec.loads('{"$":"class Unnamed","$":1}')
