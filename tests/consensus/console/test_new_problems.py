"""``raftyard dev`` shows each problem once, with a remedy for temporary data."""

from consensus.console.problems import REMEDIES, NewProblems
from consensus.problems import Code, Problem
from consensus.problems.codes import HOW_TO_DEPLOY


def test_only_new_and_unexpected_problems_are_shown():
    def failing(timer, count):
        return Problem(Code.TIMER_FAILING, f"{timer} has failed {count} times", [timer])

    new = NewProblems()
    assert len(new.texts([failing("ring", 1), Problem(Code.NO_LEADER, "no leader")])) == 1
    (text,) = new.texts([failing("ring", 20), failing("close", 1)])
    assert text.startswith("warning timer-failing: close has failed")


def test_a_problem_without_subjects_is_not_new_with_another_number():
    def broken(call, index):
        return Problem(Code.RULE_BROKEN, f"{call} at index {index} is not deterministic")

    new = NewProblems()
    assert len(new.texts([broken("add", 1)])) == 1
    assert new.texts([broken("add", 2)]) == []
    (text,) = new.texts([broken("remove", 3), broken("add", 2)])
    assert "remove at index 3" in text
    assert new.texts([]) == new.texts([broken("add", 2)]) == []


def test_no_remedy_for_temporary_data_names_a_deployment():
    remedies = {code: REMEDIES.get(code, code.remedy) for code in Code}
    assert [code for code, remedy in remedies.items() if HOW_TO_DEPLOY in remedy] == []
