"""The search for mistakes under ``raftyard dev`` limits its work, and changes no result."""

import pytest

from consensus import MethodMachine, Node, proxy, query
from consensus.console import mistakes
from consensus.console.problems import REMEDIES, NewProblems
from consensus.engines.local import LocalEngine
from consensus.machines import method_adapter
from consensus.problems import HOW_TO_DEPLOY, Code, Problem


class Visits(MethodMachine):
    def __init__(self):
        self.reads = 0

    @query
    def read(self):
        self.reads += 1
        return self.reads


@pytest.fixture
async def visits(monkeypatch):
    monkeypatch.setattr(method_adapter, "ATTACH_LISTENERS", [mistakes.MistakeFinder])
    async with Node(Visits(), LocalEngine()) as node:
        yield proxy(node, Visits)


async def test_a_large_state_is_not_compared(visits, caplog, monkeypatch):
    monkeypatch.setattr(mistakes, "HASH_CPU_S_MAX", -1)
    assert [await visits.read.aio() for _ in range(2)] == [1, 2]
    assert caplog.text.count("too large to compare") == 1
    assert "is a query" not in caplog.text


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
