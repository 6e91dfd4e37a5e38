"""A group without a label takes the default one, while members are down, edited or restored."""

import re

import pytest

from consensus import IncompatibleProgram, __version__
from consensus.deployment.switch.adoption import Adoption
from consensus.hosting.deployment.compatibility import program_label
from tests.consensus.deployment.switch.editions import COMMENTED, COUNTER, DOUBLING
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

UNLABELLED = COUNTER.replace("(MethodMachine)", '(MethodMachine, label="")')


@pytest.fixture
def programs(load):
    return [load(source).Counter for source in (UNLABELLED, COUNTER, DOUBLING, COMMENTED)]


def wait_for_label(group, program):
    def is_done():
        gates = [it._started().runner.node.group.gate for it in group.replicas.values()]
        return all(gate.is_settled and gate.label == program_label(program()) for gate in gates)

    wait_until_sync(is_done, 20)


def test_a_crashed_member_delays_the_label_until_it_returns(replica_group, programs):
    unlabelled, old, _, commented = programs
    group = replica_group(unlabelled)
    group.proxy(unlabelled).add(5)
    group.restart("a", "b", machines=[old])
    group.stop("c", crash=True)
    assert group.proxy(old, member="a").add(1) == 6
    assert group.replicas["a"].report().label == ""
    group.start("c", machines=[old])
    wait_for_label(group, old)
    assert group.proxy(old).add(1) == 7
    group.restart(crash=True, machines=[commented])
    wait_for_label(group, commented)
    assert group.proxy(commented).read() == 7


@pytest.mark.parametrize("crash", [False, True])
def test_an_edit_just_before_the_step_can_be_undone(replica_group, programs, monkeypatch, crash):
    unlabelled, old, new, _ = programs
    group = replica_group(unlabelled)
    with monkeypatch.context() as patch:
        patch.setattr(Adoption, "_is_due", lambda _: False)
        group.restart(machines=[old])
        group.proxy(old, member="c").add(5)  # so that c applies it, and saves it when it stops
        group.restart()
        group.stop("c", crash=crash)
        patch.setattr(Adoption, "_is_due", lambda it: it._parts.engine.node_id != "c")
        wait_until_sync(lambda: group.replicas["a"].report().label, 20)
    assert group.proxy(old, member="a").add(1) == 6
    group.start("c", machines=[new], wait=False)
    advice = f"Start it with the program '{program_label(old())}'"
    wait_until_sync(lambda: any(advice in it for it in group.replicas["c"].health().problems), 20)
    group.restart("c", machines=[old])
    wait_for_label(group, old)
    assert [group.proxy(old, member=name).read() for name in "abc"] == [6] * 3
    group.problems()


@pytest.mark.parametrize("edition", [1, 2])
def test_a_backup_without_a_label_is_restored(replica_group, programs, tmp_path, edition):
    unlabelled, program = programs[0], programs[edition]
    group = replica_group(unlabelled)
    group.proxy(unlabelled).add(5)
    group.replicas["a"].backup(tmp_path / "backup")
    group.restore(tmp_path / "backup", machines=[program])
    assert group.proxy(program).add(1) == 5 + edition
    wait_for_label(group, program)
    group.restart(crash=True)
    assert group.proxy(program).read() == 5 + edition


@pytest.mark.parametrize("crash", [False, True])
def test_an_edit_without_a_label_needs_a_saved_state(replica_group, programs, monkeypatch, crash):
    monkeypatch.setattr(Adoption, "_is_due", lambda _: False)  # or the log may get a label
    unlabelled, old, new, _ = programs
    group = replica_group(unlabelled, size=1)
    group.proxy(unlabelled).add(5)
    group.stop(crash=crash)
    if crash:
        with pytest.raises(IncompatibleProgram, match=r"Counter\.add has changed"):
            group.start(machines=[new])
        group.start(machines=[old])
        group.stop()
    group.start(machines=[new])
    assert group.proxy(new).add(1) == 7


def test_the_code_hashes_of_earlier_releases_are_not_compared(replica_group, programs):
    unlabelled, unedited, _, _ = programs
    group = replica_group(unlabelled, size=1)
    group.proxy(unlabelled).add(5)
    group.stop(crash=True)
    (path,) = group.directory.glob("*/group.json")
    text, count = re.subn(r'(?<=[":])[0-9a-f]{8,16}"', '0"', path.read_text())
    assert count
    path.write_text(text.replace(f'"{__version__}"', '"0.11.0"'))
    group.start(machines=[unedited])
    assert group.proxy(unedited).add(1) == 6
    group.problems()  # it warns of the other hashes
