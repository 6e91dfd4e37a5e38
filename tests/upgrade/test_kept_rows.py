"""Members that keep the texts of rows agree with members of the previous release."""

import signal

import attrs
import pytest

from consensus import MethodMachine, SyncClient, command, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, ROOT, previous_release
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SHOP = """
from datetime import datetime
from uuid import UUID
from pydantic import BaseModel
from consensus import MethodMachine, Table, command, context, migration

class Line(BaseModel):
    item: str

class Order(BaseModel):
    customer: str
    lines: list[Line]
    placed: datetime

class Shop(MethodMachine, label="v1"):
    def __init__(self):
        self.orders = Table(indexes=["customer"])

    @command
    def fill(self, first: int, end: int) -> list[str]:
        for number in range(first, end):
            customer = '"],[' if number % 90 == 0 else "ann"
            key, lines = context.uuid4(), [Line(item=str(number))]
            self.orders[key] = Order(customer=customer, lines=lines, placed=context.now())
            context.schedule(self.expire, key, after=3600, key=key)
        return list(Order.model_fields)

    @command
    def expire(self, key: UUID):
        del self.orders[key]
"""
NEXT_SHOP = (
    SHOP.replace('"v1"', '"v2"')
    .replace("item: str", "item: str; price: int | None = None")
    .replace("placed: datetime", "placed: datetime; gift: bool = False; tags: list[str] = []")
)
ROW_MIGRATION = """
    @staticmethod
    @migration(2, rows="orders")
    def add_gift(key: UUID, order: Order) -> Order:
        order.gift = order.customer == "ann"
        return order

    @command
    def gifts(self) -> int:
        return sum(order.gift for order in self.orders.values())
"""
MIGRATING_SHOP = NEXT_SHOP.replace('"v2"', '"v2", version=2') + ROW_MIGRATION
TIMER_HASHES = r"""
from dataclasses import dataclass
from datetime import date
from uuid import UUID
from consensus import MethodMachine
from tests.upgrade.internals import Call, timer_hash
from consensus.machines.timers.pending import Timer

@dataclass
class Line:
    item: str
    day: date = date(2030, 1, 1)

class Shop(MethodMachine):
    pass

codec = Shop._raftyard_methods.codec
values = 1, 1e100, '"class é\n', {"b": 1, "$": "class Line"}, UUID(int=1), [Line("a")], 10**5000
for value in values:
    call = Call("expire", {"z": value, "args": 2}, checked=True).encode(codec).decode()
    for text in call, call.replace(',"day":{"$":"date","$":"2030-01-01"}', ""):
        timer = Timer("key", text, True, 5, 7, 5, "")
        print(timer_hash(timer, codec), timer_hash(timer))
"""


class Shop(MethodMachine):
    @command
    def fill(self, first: int, end: int) -> list[str]: ...

    @command
    def gifts(self) -> int: ...


@pytest.mark.parametrize("migrates", [False, True], ids=["defaults", "row-migration"])
def test_both_releases_agree_after_a_restart_and_after_a_switch_with_new_fields(tmp_path, migrates):
    (tmp_path / "shop.py").write_text(SHOP)
    environment = {"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
    program = attrs.evolve(Program.serve("shop:Shop", ROOT), environment=environment)
    cluster = Cluster(program, tmp_path / "group", size=2)
    in_previous_release = "sh", "-c", 'cd "$0" && exec "$@"', str(previous_release().tree)
    for member in cluster.members:
        member.prefix = in_previous_release

    def restart(*members):
        for member in members:
            cluster.kill(member, signal.SIGTERM)
        for member in members:
            cluster.launch(member)
        cluster.wait_ready()

    def assert_agreement():
        wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1, 60)
        assert len({member.release for member in client.report(timeout_s=60).members}) == 2
        for status in client.status().values():
            assert {problem["code"] for problem in status["problem_details"]} <= {"release-waits"}

    with cluster, SyncClient(cluster.endpoints) as client:
        shop = proxy(client, Shop, timeout_s=60)
        shop.fill(0, 300)
        cluster.members[0].prefix = ()
        restart(cluster.members[0])
        shop.fill(300, 310)
        assert_agreement()
        client.begin_switch("v2", 60)
        (tmp_path / "shop.py").write_text(MIGRATING_SHOP if migrates else NEXT_SHOP)
        restart(*cluster.members)
        assert "gift" in shop.fill(310, 320)
        if migrates:
            assert shop.gifts() == 306
        assert_agreement()


def test_timers_have_the_hashes_of_the_previous_release():
    expected = output_of(previous_release(), "-c", TIMER_HASHES)
    assert len(set(expected.split())) > 7
    assert output_of(PRESENT, "-c", TIMER_HASHES) == expected
