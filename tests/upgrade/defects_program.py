"""Prints the outcomes of random commands that release 0.8 gets wrong, for an active release."""

import logging
import random
import sys

from consensus import MethodMachine, Refused, Table, command
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import dump_result
from consensus.types import Entry
from tests.upgrade.objects_program import Gerät, Shop, SoldOut


class Depot(MethodMachine):
    def __init__(self):
        self.indexed, self.plain = Table(indexes=["raum"]), Table()
        self.shop, self.errors = Shop(), []

    @command
    def change(self, seed):
        rng = random.Random(seed)
        table = rng.choice([self.indexed, self.indexed, self.plain])
        self.errors = [SoldOut(seed)]
        match rng.randrange(6):
            case 0 | 1:
                table.clear()
                count = rng.choice([0, 1, 2, 2, 5, 5, 300])
                table.update({key: Gerät("Dach", 0) for key in range(count)})
                if rng.random() < 0.4:
                    table[rng.choice([0, 299])] = {"raum": "Küche"}
            case 2:
                table[rng.randrange(4)] = Gerät("Küche", seed)
            case 3:
                for row in [*table.values()][rng.randrange(2) :]:
                    if type(row) is Gerät:
                        row.größe += 1
            case 4:
                self.shop.errors = [SoldOut(seed)]
                self.shop.refuse()
            case 5:
                raise Refused("closed")
        return len(self.indexed.where(raum="Dach"))

    @command(atomic=True)
    def change_atomically(self, seed):
        return self.change(seed)


def outcomes(count, active):
    adapter = adapter_of(depot := Depot())
    adapter.time.release = 0, int(active)
    adapter.indexes.attach(is_checked=False)
    for seed in range(int(count)):
        call = depot.encode("change" if seed % 2 else "change_atomically", seed=seed)
        result = depot.apply(Entry(1, seed + 1, 1, depot.prepare_command(call)))
        digests = [table._rows.digest % 10**9 for table in (depot.indexed, depot.plain)]
        errors = depot.errors, depot.shop.errors
        yield f"{dump_result(result, adapter.table.codec)} {digests} {errors}"


if __name__ == "__main__":
    logging.disable()
    print(*outcomes(*sys.argv[1:]), sep="\n")
