"""Drills for members that have stopped answering because their states differ."""

import shutil

import pytest

from consensus import StorageError
from tests.consensus.hosting.hosts import raftyard
from tests.drills.members import group as group
from tests.drills.shop import WAIT_S, adding
from tests.drills.shop import drill as drill

pytestmark = pytest.mark.slow

SETTINGS = "PRICE = 1", "PRICE = 1\nFEES = {}"
CHARGE = adding("""
    @command
    def charge(self) -> None:
        self.total += FEES.get(id(self), 0)  # raftyard: allow
""")


def charge(drill, release, **fees):
    """Log a command that reads a setting, which these members have and the others do not."""
    for name, fee in fees.items():
        release.FEES[id(drill.group.replicas[name]._machines.machines["Shop"])] = fee
    drill.shop().charge()
    drill.group.settle()
    release.FEES.clear()


def dismiss_copies(drill, name):
    drill.advice("state-copy-kept", "`raftyard backup show`", "move or delete the file", at=name)
    drill.until(lambda: drill.group.replicas[name].health().ready)
    for problem in drill.group.replicas[name].health().problems:
        if problem.code == "state-copy-kept":
            assert "total" in drill.invoke("backup", "show", *problem.subjects).output
            shutil.move(*problem.subjects, drill.directory / f"copy of {name}")


@pytest.mark.drill("state-differs", "state-copy-kept")
def test_a_member_is_rebuilt_once_and_then_waits_for_the_operator(drill):
    drill.found(release := drill.release(SETTINGS, CHARGE))
    charge(drill, release, c=5)
    dismiss_copies(drill, "c")
    drill.ends_well()
    charge(drill, release, c=5)
    drill.advice("state-differs", "differed before", "`raftyard member rebuild c`", at="c")
    drill.advice("state-copy-kept", at="c")
    assert "total" in drill.invoke("diff", "--timeout", WAIT_S).output
    drill.raftyard("member", "rebuild", "c")
    dismiss_copies(drill, "c")
    drill.ends_well()


def test_a_member_without_room_for_its_copy_is_rebuilt_by_the_operator(drill, monkeypatch):
    async def fail(*_):
        raise StorageError("the disk is full")

    monkeypatch.setattr("consensus.hosting.runner.save_backup", fail)
    drill.found(release := drill.release(SETTINGS, CHARGE))
    charge(drill, release, c=5)
    drill.advice("state-differs", "disk is full", "`raftyard member rebuild c`", at="c")
    drill.raftyard("member", "rebuild", "c")
    drill.ends_well()


def test_a_missing_voter_makes_a_majority(drill):
    drill.found(release := drill.release(SETTINGS, CHARGE))
    drill.group.stop("b")
    charge(drill, release, c=5)
    drill.advice("state-differs", "No majority agrees", "Start missing voters")
    drill.group.start("b")
    dismiss_copies(drill, "c")
    drill.ends_well()


@pytest.mark.drill("TROUBLESHOOTING.md#state-differs")
def test_the_operator_deploys_a_fix_and_chooses_a_state(drill):
    drill.found(release := drill.release(SETTINGS, CHARGE))
    charge(drill, release, a=3, c=5)
    for name in "abc":
        drill.advice("state-differs", "`raftyard diff`", "`raftyard member choose NAME`", at=name)
        drill.advice("state-copy-kept", at=name)
    assert "total" in drill.invoke("diff", "--timeout", WAIT_S).output
    fix = drill.release(adding("@command\n    def charge(self) -> None: pass"))
    assert "choose" in drill.raftyard("switch", "--machine", f"{fix.__name__}:Shop")
    drill.restart("abc", fix, wait=False)
    drill.until(lambda: drill.group.replicas["b"].report().next_label is None)
    drill.advice("state-differs", "No majority agrees", at="b")
    drill.raftyard("member", "choose", "b")
    for name in "abc":
        dismiss_copies(drill, name)
    drill.ends_well()
    assert drill.shop().revenue() == len(drill.acknowledged)


def test_a_member_that_cannot_compare_its_state_is_rebuilt(drill, tmp_path):
    drill.found(release := drill.release(SETTINGS, CHARGE))
    charge(drill, release, a=3, c=5)
    drill.advice("state-copy-kept", at="c")
    drill.restart("c", drill.under_label(SETTINGS, CHARGE, adding("@query\n    def new(self): 0")))
    drill.raftyard("member", "choose", "b")
    drill.advice("state-differs", "until it has compared its state", "rebuild c`", at="c")
    drill.raftyard("backup", "save", tmp_path / "c", "--serializable", at="c")
    dismiss_copies(drill, "a")
    drill.raftyard("member", "rebuild", "c")
    dismiss_copies(drill, "c")
    drill.ends_well()


@pytest.mark.drill("state-copy-kept")
def test_the_minority_was_right_because_two_hosts_were_reverted(group):
    def reach_term():
        """Both histories use one term, so that Raft cannot tell their entries apart."""
        group["a"].wait_ready()
        while (status := group["a"].status().engine).term < term:
            group["a"].transfer_leadership("b" if status.leader == "a" else "a")
        assert group["a"].status().engine.term == term

    group.create("founded")
    term = group["a"].status().engine.term + 8
    group.stop()
    for name in "ab":
        shutil.copytree(group.directory / name, group.directory / f"old {name}")
    for name in "abc":
        group.run(name)
    reach_term()
    for _ in range(20):
        group.write("c")
    group.stop("c", "a", "b")
    for name in "ab":
        shutil.rmtree(group.directory / name)
        (group.directory / f"old {name}").rename(group.directory / name)
        group.run(name)
    reach_term()
    for _ in range(40):
        group.notes["a"].add("after the revert")
    group.run("c")

    (copy,) = group.problem("c", "state-copy-kept", "commands that the group is missing").subjects
    assert group.acknowledged[-1] not in group.notes["c"].all()
    assert group.acknowledged[-1] in raftyard("backup", "show", copy).stdout
    backup = shutil.move(copy, group.directory / "right.backup")
    group.lose("a", "b", "c")
    for name in "fed":
        group.run(name, members=group.listed("def"), restore=backup)
    # The copy also has the majority's commands that c has applied after its own.
    restored = group.notes["d"].all()
    assert [note for note in restored if note != "after the revert"] == group.acknowledged
    group.acknowledged = restored
    group.assert_whole("def")
