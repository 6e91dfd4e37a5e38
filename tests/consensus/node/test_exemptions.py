"""The public ways in which a plugin influences the queue in front of the log."""

import asyncio

import pytest

from consensus import MachineSet, MethodMachine, Node, ProposalDropped, StateMachine
from statemachines import Locks
from tests.consensus.node.scripted import ScriptedEngine
from tests.consensus.node.simulated import Group, Worker, simulated


@simulated
async def test_a_command_waits_if_the_exempting_method_fails(monkeypatch, caplog):
    monkeypatch.setattr(Worker, "is_renewal", lambda self, command: int(command))
    async with Group() as group:
        assert await group.gather(100, 0.01, kind="secret") == {"Applied": 100}
    assert caplog.text.count("never_waits method has failed") == 1
    assert f"ValueError at {__file__}:" in caplog.text
    assert "secret" not in caplog.text


def test_a_subclass_inherits_the_exemption_even_in_a_set():
    class Mixin(StateMachine):
        pass

    class Extended(Mixin, Worker):
        def is_renewal(self, command):
            return command.startswith(b"extend")

    kinds = Node(MachineSet(own=Extended(0), locks=Locks()), ScriptedEngine())._layer.kinds
    assert kinds.never_waits(b'own extend "method":"acquire"}')
    assert not kinds.never_waits(b"own renew")


@pytest.mark.parametrize("name", [b"", b"own "], ids=["alone", "in a set"])
def test_a_plain_machine_is_asked_only_about_its_own_commands(name):
    asked, renewal = [], b'renew "method":"acquire"}'

    class Asked(Worker):
        def is_renewal(self, command):
            asked.append(command)
            return super().is_renewal(command)

    own = Asked(0)
    kinds = Node(MachineSet(own=own, locks=Locks()) if name else own, ScriptedEngine())._layer.kinds
    commands = renewal, b"work"
    assert [kinds.never_waits(name + each) for each in commands] == [True, False]
    assert asked == [renewal, b"work"]


@pytest.mark.parametrize("options", [{}, {"never_waits": "is_renewal"}])
def test_an_async_method_is_rejected_because_it_would_exempt_everything(options):
    with pytest.raises(TypeError, match=r"Invalid\.is_renewal must not be async"):

        class Invalid(Worker, **options):
            async def is_renewal(self, command):
                return False


def test_a_method_has_no_meaning_without_the_class_argument():
    class Old(StateMachine):
        apply = query = snapshot = restore = never_waits = lambda *_: True

    assert not Node(Old(), ScriptedEngine())._layer.kinds.never_waits(b"any")


@pytest.mark.parametrize(
    ("base", "name"), [(StateMachine, "missing"), (StateMachine, len), (MethodMachine, "apply")]
)
def test_an_invalid_exemption_is_rejected(base, name):
    with pytest.raises(TypeError, match="never_waits"):

        class Invalid(base, never_waits=name):
            pass


@simulated
async def test_only_a_waiting_command_can_be_withdrawn():
    async with Group() as group:
        (node,), commands = group.nodes, [b"work%d 0.01" % n for n in range(40)]
        assert node.would_wait(40) and not node.would_wait()
        batch = asyncio.create_task(node.propose_batch(commands))
        await asyncio.sleep(0.01)
        node.withdraw([commands[0], commands[30]])
        assert [n for n, each in enumerate(await batch) if type(each) is ProposalDropped] == [30]
        assert node.machine.applied == [f"work{n}" for n in range(40) if n != 30]


@simulated
async def test_withdrawing_does_not_reorder_single_proposals():
    async with Group() as group:
        (node,), commands = group.nodes, [b"work%d 0.01" % n for n in range(40)]
        calls = asyncio.gather(*map(node.propose, commands))
        await asyncio.sleep(0.01)
        node.withdraw([commands[30]])
        await calls
        assert node.machine.applied == [f"work{n}" for n in range(40)]


def test_one_command_is_not_taken_for_a_collection():
    with pytest.raises(TypeError, match="list of commands"):
        Node(Worker(0), ScriptedEngine()).withdraw(b"work 1")
