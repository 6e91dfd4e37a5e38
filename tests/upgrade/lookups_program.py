"""Prints the outcomes of random commands with lookups, while an old release is active."""

import contextlib
import random
import sys
from fractions import Fraction

from consensus import MethodMachine, Table, command, context
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import dump_result
from consensus.statemachine import run_steps
from consensus.types import Entry
from tests.consensus.codec.table import mistakes as typed
from tests.consensus.codec.table import view_model as model
from tests.upgrade.internals import Call

NAMES = [*model.FIELDS, *typed.RIGHT, *typed.WRONG_NAMES, *typed.UNSORTABLE, "-a", "b.gt"]
FRACTION_CURSOR = "vWzI0MzksMCwwLFtbMSwiMS8yIl1dLCIiXQ"
USES = [
    len,
    list,
    lambda view: view,
    lambda view: (view, 1),
    lambda view: view.values(),
    lambda view: view.keys(),
    lambda view: [1 in view, 2 in view],
    lambda view: len([*reversed(view.values())]),
    lambda view: list(reversed(view)),
    lambda view: view.page(2)[0].values(),
    lambda view: view.page(1, view.page(2)[1]),
    lambda view: view.page(1, Table(dict.fromkeys("ab")).page(1)[1]),
    lambda view: view.page(1, "vWzI0MzksMCwwLFtbMSwiMSJdXSwiIl0"),
    lambda view: view.page(1, FRACTION_CURSOR),
]
NEW_NAMES = [lambda view: view.cursor(1), lambda view: context.uuid7()]


class Store(MethodMachine, atomic=True):
    rows: Table[int, typed.Card | typed.Transfer]

    def __init__(self):
        self.rows = Table(indexes=["a", ("b", "inner.a"), "tags", ("name", "lines.item")])

    @command
    def step(self, seed, is_typed):
        rng = random.Random(seed)
        key, row = rng.randrange(5), (typed if is_typed else model).new_row(rng)
        self.rows[key] = row
        self.rows.pop(rng.randrange(9), None)
        if rng.random() < 0.02:
            try:
                return rng.choice(NEW_NAMES)(self.rows.where())
            except Exception as error:
                return type(error).__name__
        names = [*typed.RIGHT] if is_typed else model.FIELDS
        names = rng.sample(NAMES if rng.random() < 0.3 else names, rng.randrange(3))
        count = rng.randint(0, len(names))
        values = {
            name: typed.RIGHT.get(name, [None, "ann", 1, rng.choice(model.VALID)])
            for name in names[:count]
        }
        view = self.rows.where(**{name: rng.choice(each) for name, each in values.items()})
        if rng.random() < 0.2:
            return view.count_by(rng.choice(NAMES))
        start, reverse = (
            rng.choice([None, None, None, 1, "a", Fraction(1)]),
            rng.choice([0, 1, (0, 1)]),
        )
        return rng.choice(USES)(view.order_by(*names[count:], start=start, reverse=reverse))


def main(count, active):
    store, codec = Store(), Store._raftyard_methods.codec
    adapter_of(store).time.release = 0, int(active)
    for seed in range(int(count)):
        arguments = {"seed": seed, "is_typed": seed // 100 % 2}
        call = Call("step", arguments, encode_result=seed % 3 > 0).encode(codec)
        result = store.apply(Entry(1, seed + 1, 1, store.prepare_command(call)))
        with contextlib.suppress(TypeError):  # a reader fills the caches by the newest rules
            len(store.rows.where(**{NAMES[seed % len(NAMES)]: 1}))
        print(seed, dump_result(result, codec), run_steps(store.hash_steps())["rows"].hex())


if __name__ == "__main__":
    main(*sys.argv[1:])
