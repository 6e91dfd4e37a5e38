"""A release gives another meaning to a class that occurs only in the arguments of calls."""

import pytest

from consensus import InvalidCommand
from consensus.codec import ClassTable
from consensus.errors import IncompatibleProgram
from consensus.problems import Code
from consensus.testing import ReplicaGroup, check_release
from tests.refactorings.matrix import TIMEOUT_S, Trial
from tests.refactorings.programs import MISREAD, REFACTORINGS, load, source_of


def releases(change, parameter="item: Item"):
    (refactoring,) = (each for each in REFACTORINGS if each.name == change)
    sources = source_of("log"), source_of("log", refactoring)
    return [load(source.replace("item: Item", parameter)) for source in sources]


@pytest.mark.parametrize(
    ("signature", "names"),
    [
        ("(value: Color)", {"Color"}),
        ("(value: Special)", {"Special", "Color"}),
        ("(value: dict[str, list[Item | None]])", {"Item", "Special", "Color"}),
        ("(value, other: object, number: int) -> Item", set()),
    ],
)
def test_annotations_lead_to_subclasses_and_fields(signature, names):
    additions = f"@dataclass\nclass Special(Item): ...\ndef function{signature}: ..."
    release = load(source_of("log") + additions)
    assert ClassTable(release.Shop).in_arguments_of([release.function]) == names


@pytest.mark.slow
@pytest.mark.parametrize("change", MISREAD)
def test_a_member_that_would_misread_the_calls_it_has_missed_does_not_start(change):
    former, later = releases(change)
    with ReplicaGroup(*former.MACHINES, checking=False, timeout_s=TIMEOUT_S) as group:
        trial = Trial(group, "log", former)
        trial.exchange_programs()
        group.stop("a")
        trial.store("c")
        with pytest.raises(IncompatibleProgram, match="other members can log calls"):
            group.start("a", machines=later.MACHINES)
        group.start("a", machines=former.MACHINES)
        assert trial.numbers == [1]
        trial.verify()


@pytest.mark.slow
def test_a_backup_predicts_the_refusal_but_can_be_restored(tmp_path):
    former, later = releases("reorder members")
    with ReplicaGroup(*former.MACHINES, checking=False, timeout_s=TIMEOUT_S) as group:
        trial = Trial(group, "log", former)
        trial.store("a")
        group.replicas["a"].backup(tmp_path / "backup")
        with pytest.raises(IncompatibleProgram, match="other members can log calls with Color"):
            check_release(later.Shop(), tmp_path / "backup")
        trial.restore(later)
        assert not trial.refusal
        trial.verify()


@pytest.mark.slow
def test_the_only_member_misses_no_calls():
    former, later = releases("reorder members")
    with ReplicaGroup(*former.MACHINES, size=1, checking=False, timeout_s=TIMEOUT_S) as group:
        group.stop("a")
        group.start("a", machines=later.MACHINES)
        group.stop()
        assert {problem.code for problem in group.problems()} <= {Code.PROGRAM_CHANGED}


@pytest.mark.slow
@pytest.mark.parametrize("change", ["reorder members", "rename a field"])
def test_without_an_annotation_the_call_waits_for_the_upgrade(change):
    former, later = releases(change, parameter="item")
    _, annotated = releases(change)
    with ReplicaGroup(*former.MACHINES, checking=False, timeout_s=TIMEOUT_S) as group:
        trial = Trial(group, "log", former)
        assert trial.restart("a", later)
        trial.exchange_programs()
        for member in "ac":
            with pytest.raises(InvalidCommand, match="another meaning"):
                trial.releases[member].send(trial.shop(member), 1)
        for member in "bc":  # an upgrade that has begun can finish
            group.stop(member)
            group.start(member, machines=annotated.MACHINES)
            trial.releases[member] = annotated
        trial.exchange_programs()
        trial.store("c")
        assert trial.numbers == [1]
        trial.verify()
        group.stop()
        expected = {Code.CODE_DIFFERS, Code.PROGRAM_CHANGED}
        assert {problem.code for problem in group.problems()} <= expected
