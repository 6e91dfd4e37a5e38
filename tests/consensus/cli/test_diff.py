"""`raftyard diff` names the row and the field in which members differ."""

import dataclasses
import threading
from concurrent.futures import ThreadPoolExecutor

import pydantic
import pytest
from click.testing import CliRunner

from consensus import MethodMachine, Table, command
from consensus.cli import main
from consensus.problems import Code
from statemachines import SqliteMachine
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@dataclasses.dataclass
class Order:
    item: str
    total: int


class Customer(pydantic.BaseModel):
    name: str
    level: int = 1


class Shop(MethodMachine):
    def __init__(self):
        self.orders = Table({number: Order("tea", number) for number in range(300)})
        self.customers = {}
        self.visits = 0

    @command
    def visit(self):
        self.visits += 1

    @command
    def buy(self):
        self.orders[217].total = 5
        self.customers = {"ann": Customer(name="ann"), "bob": Customer(name="bob", level=2)}


class ChangedShop(Shop, renamed_from="Shop"):
    @command
    def buy(self):
        self.orders[217].total = 6
        self.customers = {
            "ann": Customer(name="ann", level=1),
            "bob": Customer(name="bob", level=3),
        }


def stock(count):
    class Stock(SqliteMachine):
        migrations = ("CREATE TABLE items (name TEXT PRIMARY KEY, count)",)

        @command
        def deliver(self):
            self.db.execute("INSERT INTO items VALUES ('tea', ?)", [count])

    return Stock


def diff(group, names="abc"):
    endpoints = ",".join(map(group.client_address, names))
    result = CliRunner().invoke(main, ["diff", "--endpoints", endpoints, "--timeout=30"])
    return result.exit_code, result.output


def test_members_are_compared_at_one_index_under_load(replica_group):
    group = replica_group(Shop, stock(1), ports=True, checking=False)
    group.stop("c")
    group.start("c", machines=(ChangedShop, stock(2)))
    group.proxy(Shop).buy()
    group.proxy(stock(1)).deliver()
    ended = threading.Event()

    def visit():
        while not ended.wait(0.005):
            group.clock.advance(0.02)
            group.proxy(Shop).visit()

    def differences():
        problems = group.replicas["a"].status().problems
        return [problem for problem in problems if problem.code is Code.STATE_DIFFERS]

    with ThreadPoolExecutor() as pool:
        pool.submit(visit)
        try:
            code, output = diff(group)
            assert diff(group, "ab")[0] == 0
            wait_until_sync(differences, 60)
        finally:
            ended.set()
    assert "likely cause is a changed program" in differences()[0]
    expected = {Code.STATE_DIFFERS, Code.CODE_DIFFERS}
    assert {problem.code for problem in group.problems()} <= expected
    assert code == 1
    assert "Shop.orders[217].total\n  a: 5\n  b: 5\n  c: 6\n" in output, output
    assert "Shop.customers['ann']" in output
    assert "Shop.customers['bob'].level\n" in output
    assert "Stock.items['tea'].count\n  a: 1\n  b: 1\n  c: 2\n" in output
    assert "visits" not in output
    assert diff(group)[0] == 1
    assert "at least two members" in diff(group, "a")[1]


def test_a_member_without_a_readable_state_is_named_and_is_no_difference(replica_group):
    class LabelledShop(Shop, renamed_from="Shop", label="v2"):
        pass

    group = replica_group(Shop, ports=True, checking=False)
    group.proxy(Shop).visit()
    group.stop("c")
    group.start("c", machines=(LabelledShop,), wait=False)
    code, output = diff(group)
    assert code == 2
    assert "not compared: the state of c at" in output
    group.stop("c")
    group.start("c", machines=(Shop,))
    assert {problem.code for problem in group.problems()} <= {Code.LABEL_DIFFERS}
