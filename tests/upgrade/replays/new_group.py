"""``python -m tests.upgrade.replays.new_group DIRECTORY`` lists the legacy modules it loads."""

import contextlib
import dataclasses
import sys
from pathlib import Path

import pydantic

from consensus import MethodMachine, Refused, Replica, Table, command, context, query
from consensus.launcher.ports import free_addresses
from statemachines import Database, Locks, Queue
from statemachines.sqlite import dbapi
from tests.waiting import wait_until_sync


@dataclasses.dataclass
class Order:
    item: str


class Customer(pydantic.BaseModel):
    _visits: int = 0


class Shop(MethodMachine):
    def __init__(self):
        self.orders, self.customer, self.shipped = Table(indexes=["item"]), Customer(), 0

    @command
    def order(self, item: str):
        self.orders.update({context.uuid7(): Order(item) for _ in range(2)})
        context.emit(item)
        context.schedule(self.ship, after=0.01)
        return len(self.orders.where(item=item))

    @command
    def ship(self):
        self.shipped += 1

    @command(atomic=True)
    def refuse(self):
        raise Refused("closed")

    @query
    def read(self):
        return self.shipped, len(self.orders.where(item="tea"))


def run(directory, addresses, number, *, saves):
    replicas = [Replica(name, addresses, directory / name) for name in addresses]
    proxies = [[it.replicate(kind()) for kind in (Shop, Queue, Locks, Database)] for it in replicas]
    shop, queue, locks, database = proxies[0]
    with contextlib.ExitStack() as running:
        for replica in replicas:
            replica.start()
            running.callback(replica.stop)
        assert shop.read() == (number, 2 * number)  # in the first run, no release is active yet
        shop.order("tea")
        wait_until_sync(lambda: shop.read()[0] > number, 30)
        with contextlib.suppress(Refused):
            shop.refuse()
        queue.push("job")
        queue.claim("worker", 60_000)
        locks.acquire(f"lock {number}", "owner", 60_000)
        database.execute("CREATE TABLE IF NOT EXISTS t (a)")
        with contextlib.closing(dbapi.connect(database)) as connection, connection:
            connection.execute("INSERT INTO t VALUES (:a) RETURNING a", {"a": 1}).fetchall()
        if saves:
            replicas[0].save_snapshot()


if __name__ == "__main__":
    members = dict(zip("abc", free_addresses(3), strict=True))
    for number in range(3):
        run(Path(sys.argv[1]), members, number, saves=number == 1)
    legacy = "consensus.legacy", "statemachines.legacy", "statemachines.sqlite.legacy"
    print([name for name in sys.modules if name.startswith(legacy)])
