"""The advice for members and clients whose code is not the group's."""

import enum

import pytest

from consensus import InvalidValue, MethodMachine, command, proxy, query
from consensus.problems import Code
from consensus.testing import ReplicaGroup
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


class Former(MethodMachine, label="v1"):
    def __init__(self):
        self.total = 0

    @command
    def buy(self):
        self.total += 1

    @command
    def refund(self):
        self.total -= 1

    @query
    def read(self):
        return self.total


class Hotfix(Former):
    @command
    def buy(self):
        self.total += 2

    @command
    def refund(self):
        self.total -= 2


class Labelled(Hotfix, label="v2"):
    pass


Hotfix.__name__ = Labelled.__name__ = Former.__name__  # they are releases of one class


@pytest.mark.drill("code-differs")
def test_one_warning_for_a_member_advises_a_switch():
    def warnings():
        problems = group.replicas["a"].status().problems
        return [problem.text for problem in problems if problem.code is Code.CODE_DIFFERS]

    with ReplicaGroup(Former, checking=False) as group:
        group.proxy(Former).buy()
        group.settle()
        group.stop("c")
        group.start("c", machines=[Hotfix])
        wait_until_sync(warnings, 60)
        (text,) = warnings()
        assert "and 1 more" in text and "a new label, and deploy it" in text
        group.switch(Labelled)
        group.proxy(Labelled).buy()
        assert group.proxy(Labelled).read() == 3
        wait_until_sync(lambda: not group.replicas["a"].report().problems, 60)
        assert {problem.code for problem in group.problems()} <= {Code.CODE_DIFFERS}


@pytest.mark.drill("refusal: result with an unknown class")
def test_a_former_client_is_told_that_its_call_has_run():
    class Receipt(enum.Enum):
        PAID = 1

    class Later(Former):
        @command
        def buy(self) -> Receipt:
            self.total += 1
            return Receipt.PAID

    Later.__name__ = Former.__name__
    with ReplicaGroup(Later, size=1, ports=True) as group:
        with pytest.raises(InvalidValue, match=r"the call has run.*Do not repeat"):
            proxy(group.client(), Former, timeout_s=60).buy()
        shop = proxy(group.client(), Later, timeout_s=60)
        assert (shop.buy(), shop.read()) == (Receipt.PAID, 2)
