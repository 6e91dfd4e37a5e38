"""Which logged calls overtake the waiting commands of an overloaded member."""

import pytest

from consensus import MachineSet, MethodMachine, Node, command
from consensus.engines.local import LocalEngine
from consensus.machines.signatures.encoding import encode_call
from consensus.member.call_kinds import UNKNOWN_S
from consensus.services.deduplication import headers
from consensus.services.events import consumers
from statemachines import Database, Locks, Queue


class Shop(MethodMachine):
    @command
    def renew(self) -> None: ...

    @command
    def ack(self) -> None: ...


class Licences(Locks):
    @command
    def extend(self) -> None: ...


def call(machine, method, **arguments):
    command = f"{machine} ".encode() + encode_call(method, arguments, checked=True)
    return headers.repeated(headers.numbered(bytes(16), 1, 1, command), 0)


@pytest.mark.parametrize(
    ("logged", "kind"),
    [
        (call("Locks", "renew"), "never waits"),
        (call("Locks", "tick"), "never waits"),
        (call("Locks", "release"), "is never shed"),
        (call("Locks", "acquire", name='"method":"renew"}'), "waits"),
        (call("Queue", "release"), "never waits"),
        (call("Queue", "fail_item"), "never waits"),
        (call("Queue", "claim"), "waits"),
        (call("Database", "transaction_commit"), "never waits"),
        (call("Database", "transaction_unlock"), "is never shed"),
        (call("Database", "transaction_lock"), "waits"),
        (consumers.encode_command("advance", "Shop", "mailer"), "never waits"),
        (consumers.encode_command("release", "Shop", "mailer"), "is never shed"),
        (call("Shop", "activate_version_2"), "never waits"),
        (call("Shop", "renew"), "waits"),
        (call("Shop", "ack"), "waits"),
        (call("Licences", "renew"), "never waits"),
        (call("Licences", "extend"), "waits"),
        (headers.MAGIC + b"invalid", "waits"),
    ],
)
def test_only_the_calls_of_built_in_machines_are_special(logged, kind):
    machines = {each.__name__: each() for each in (Shop, Licences, Locks, Queue, Database)}
    node = Node(MachineSet(**machines), LocalEngine())
    kinds = node._layer.kinds
    assert (kinds.never_waits(logged), kinds.is_never_shed(logged)) == (
        kind == "never waits",
        kind == "is never shed",
    )


async def test_an_unused_machine_does_not_make_a_method_of_the_same_name_look_slow():
    async with Node(MachineSet(used=Shop(), unused=Shop()), LocalEngine()) as node:
        kinds, logged = node._layer.kinds, b"used " + Shop.encode("ack")
        assert kinds.expected_s([logged] * 100) == pytest.approx(100 * UNKNOWN_S)
        await node.propose(logged)
        took_s = node.group.command_stats()["used", "ack"][-1]
        assert kinds.expected_s([logged] * 100) == pytest.approx(100 * took_s)
