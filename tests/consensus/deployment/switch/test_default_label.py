"""A program without class arguments is edited, and its members restart in different ways."""

from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from consensus import IncompatibleProgram, ReadFailed, Replay
from consensus.deployment.versions.activation import Activation
from consensus.hosting.deployment.compatibility import program_has_auto_switch, program_label
from consensus.problems import Code
from statemachines import Queue
from tests.consensus.deployment.switch.editions import (
    COMMENTED,
    COUNTER,
    DOUBLING,
    NOTES,
    outcome,
)
from tests.waiting import wait_until_sync

SHORT = {"timeout_s": 2}


ORDERS = [
    ("a", "stop"),
    ("a", "kill"),
    ("a b c", "stop"),
    ("c b a", "kill"),
    ("a b c", "kill"),
    ("abc", "stop"),
    ("abc", "kill"),
    ("ab c", "kill"),
    ("c ab", "kill"),
]
"""The members of each word go down together, and then start with the edit."""


@pytest.mark.slow_variants
@pytest.mark.drill("label-differs")
@pytest.mark.parametrize("edit", [DOUBLING, COMMENTED], ids=["command", "query"])
@pytest.mark.parametrize(("order", "way"), ORDERS)
def test_an_edit_gives_the_right_count_or_a_remedy(replica_group, load, order, way, edit):
    old, new = load(COUNTER).Counter, load(edit).Counter
    group = replica_group(old, size=len(order.replace(" ", "")))
    assert [group.proxy(old).add(5) for _ in range(3)][-1] == 15
    group.settle()
    for names in order.split():
        group.stop(*names, crash=way == "kill")
        group.start(*names, machines=[new], wait=False)
        if len(order.split()) > 1:
            for name in names:
                wait_until_sync(lambda n=name: group.replicas[n].status().engine.leader, 30)
    if remedy := outcome(group):
        assert (way, edit) == ("kill", DOUBLING)
        name, label = remedy
        assert label == program_label(old())
        group.restart(name, machines=[old], wait=False)
        wait_until_sync(lambda: group.replicas[name].health().ready or len(group.names) > 1, 30)
        if len(group.names) > 1:  # the others have the edit, so the group switches by itself
            others = [it for each, it in group.replicas.items() if each != name]
            wait_until_sync(lambda: all(it.health().ready for it in others), 30)
        group.restart(name, machines=[new], wait=False)
        assert outcome(group) is None
    for name in group.names:
        assert group.proxy(new, member=name).read() == 15
    assert group.proxy(new).add(1) == (17 if edit == DOUBLING else 16)
    assert {each.code for each in group.problems()} <= {Code.LABEL_DIFFERS, Code.NO_LEADER}


def test_the_log_has_the_remedy_for_an_edit_after_a_crash(replica_group, load, caplog):
    old, new = load(COUNTER).Counter, load(DOUBLING).Counter
    group = replica_group(old, size=1)
    group.proxy(old).add(5)
    group.restart(crash=True, machines=[new], wait=False)
    remedy = f"Start a with the program '{program_label(old())}' (undo the edit)"
    wait_until_sync(lambda: remedy in caplog.text.replace("\\", ""), 30)


def test_a_replayed_log_survives_a_second_crash_and_is_in_the_backup(replica_group, load, tmp_path):
    old, new = load(COUNTER).Counter, load(COMMENTED).Counter
    group = replica_group(old)
    group.proxy(old).add(5)
    group.restart()
    group.proxy(old).add(2)
    group.settle()
    group.restart("b", crash=True, machines=[new])
    group.replicas["b"].backup(tmp_path / "backup")
    for _ in range(2):
        group.restart(crash=True, machines=[new])
        assert group.proxy(new).read() == 7
    group.stop()
    with Replay(new(), group.directory / "c") as replay:
        assert replay.machine.value == 7
    group.restore(tmp_path / "backup", size=1, machines=[new])
    assert group.proxy(new).read() == 7


def test_the_calls_of_a_restarted_member_wait_for_the_switch(replica_group, load):
    old, new = load(COUNTER).Counter, load(DOUBLING).Counter
    group = replica_group(old)
    group.proxy(old).add(5)
    group.restart("b", machines=[new])
    (counter,) = group.callers["b"]
    with ThreadPoolExecutor() as pool:
        added, read = pool.submit(counter.add, 1), pool.submit(counter.read)
        assert not wait([added, read], timeout=0.5).done
        group.restart("c", machines=[new])
        assert added.result() == 7 and read.result() in (5, 7)


ITEMS = """
from consensus import MethodMachine, command, query
import models
from settings import HOST
from rates import fee


class Shop(MethodMachine):
    def __init__(self):
        self.items = {}
        self.paid = 0

    @command
    def add(self, name: str, item: models.Item) -> None:
        self.items[name] = item
        self.paid += fee()
"""
MODULES = {
    "models": "from dataclasses import dataclass\n@dataclass\nclass Item:\n    price: str\n",
    "settings": "HOST = 'a'\n",
    "rates": "def fee():\n    return 1\n",
}


@pytest.mark.parametrize(("module", "counts"), [("models", 1), ("rates", 1), ("settings", 0)])
def test_the_label_covers_only_the_modules_that_commands_use(load, module, counts):
    before = program_label(load(ITEMS, **MODULES).Shop())
    edited = MODULES | {module: f"{MODULES[module]}# edited\n"}
    assert (program_label(load(ITEMS, **edited).Shop()) != before) == counts


@pytest.mark.parametrize("crash", [False, True])
def test_a_retyped_field_is_not_served_without_a_migration(replica_group, load, crash):
    old = load(ITEMS, **MODULES)
    group = replica_group(old.Shop, size=1, **SHORT)
    group.proxy(old.Shop).add("tea", old.models.Item("12"))
    group.stop(crash=crash)
    new = load(ITEMS, **MODULES | {"models": MODULES["models"].replace("str", "int")})
    with pytest.raises(ReadFailed, match="undo the edit" if crash else "Item.price"):
        group.start(machines=[new.Shop])
    group.problems()


@pytest.mark.parametrize(
    ("arguments", "has_label", "is_automatic"),
    [("", True, True), (", auto_switch=False", True, False), (", label='v1'", True, False)],
)
def test_only_the_default_label_switches_by_default(load, arguments, has_label, is_automatic):
    counter = load(COUNTER.replace("(MethodMachine)", f"(MethodMachine{arguments})")).Counter()
    assert (bool(program_label(counter)), program_has_auto_switch(counter)) == (
        has_label,
        is_automatic,
    )
    assert program_label(Queue()) == ""


def test_a_fix_that_repeats_the_label_keeps_the_automatic_switch(replica_group, load):
    old = load(COUNTER).Counter
    arguments = f"(MethodMachine, label={program_label(old())!r})"
    group = replica_group(old, size=1)
    for _ in range(2):
        group.restart(machines=[load(COUNTER.replace("(MethodMachine)", arguments)).Counter])
        assert group.replicas["a"]._started().runner.node.group.gate.has_auto_switch


@pytest.mark.slow_variants
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("script", ["", ', "ALTER TABLE notes ADD tag"'])
def test_commands_that_a_database_has_stored_need_no_old_program(replica_group, load, size, script):
    old = load(NOTES).Notes
    new = load(NOTES.replace("'old'", "'new'").replace('(text)"]', f'(text)"{script}]')).Notes
    group = replica_group(old, size=size)
    group.proxy(old).add()
    group.restart()
    for replica in group.replicas.values():  # as with a large checkpoint
        replica._started().runner.node.group.machine.is_checkpoint_due = lambda: False
    group.proxy(old).add()
    group.settle()
    group.restart(crash=True, machines=[new])
    group.proxy(new).add()
    assert group.proxy(new).texts() == ["old", "old", "new"]
    group.settle()
    for replica in group.replicas.values():
        assert len(replica._started().runner.node.group.events("Notes", 0, 10)) == 3


def test_without_source_only_a_new_group_needs_a_label(replica_group, load, tmp_path):
    unlabelled = load(COUNTER.replace("(MethodMachine)", '(MethodMachine, label="")')).Counter
    compiled = load(COUNTER)
    Path(compiled.__file__).unlink()
    with pytest.raises(IncompatibleProgram, match="pass a build ID as the class argument label"):
        replica_group(compiled.Counter, size=1)
    group = replica_group(unlabelled, size=1)
    group.proxy(unlabelled).add(5)
    group.replicas["a"].backup(tmp_path / "backup")
    group.restart(machines=[compiled.Counter])
    assert group.proxy(unlabelled).add(1) == 6
    group.restore(tmp_path / "backup", size=1, machines=[compiled.Counter])
    assert group.proxy(unlabelled).add(2) == 7


PAYMENTS = """
from dataclasses import dataclass
from consensus import MethodMachine, Table, command


@dataclass
class Card:
    number: str


class Bank(MethodMachine):
    def __init__(self):
        self.cards: Table[int, Card] = Table()

    @command
    def count(self):
        return len(self.cards.where(numbr="1"))
"""


def test_an_annotation_in_init_counts_once_the_group_has_the_label(replica_group, load):
    """Until then a member of Raftyard 0.12 may apply the same command, and ignores it."""
    bank = load(PAYMENTS).Bank
    unlabelled = load(PAYMENTS.replace("(MethodMachine)", '(MethodMachine, label="")')).Bank
    group = replica_group(unlabelled)
    group.restart("a", "b", machines=[bank])
    assert group.proxy(bank, member="a").count() == 0
    group.restart("c", machines=[bank])
    wait_until_sync(lambda: group.replicas["a"].report().label, 30)
    with pytest.raises(TypeError, match="numbr"):
        group.proxy(bank).count()


def test_a_group_with_a_founder_of_the_previous_release_has_no_label(
    replica_group, load, monkeypatch
):
    monkeypatch.setattr(Activation, "_earlier_members", lambda _: {"c": "0.12.0"})
    counter = load(COUNTER).Counter
    group = replica_group(counter)
    assert [group.proxy(counter, member=name).add(1) for name in "abc"] == [1, 2, 3]
    assert group.replicas["a"].report().label == ""
    group.problems()
