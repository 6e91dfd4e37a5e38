"""Prints the hashes of the texts of deep values. Run it in the directory of a release."""

import collections
import hashlib
from decimal import Decimal
from typing import Any

import pydantic

from consensus import MethodMachine, Table
from consensus.codec import ClassTable, ValueCodec
from consensus.codec.table.rows import Rows


class Private(pydantic.BaseModel):
    inner: Any
    _note: int = 0


class Machine(MethodMachine):
    rows: Table[int, Private]


CHAINS = [
    (460, lambda inner: {"inner": inner}),
    (155, lambda inner: {1: inner}),
    (310, lambda inner: [inner]),
    (130, lambda inner: collections.OrderedDict(inner=inner)),
    (400, lambda inner: Private(inner=inner)),
]


def main():
    codec = ValueCodec(ClassTable(Machine)).for_rows()
    for depth, wrap in CHAINS:
        for is_cyclic in False, True:
            last = [Decimal(1), {"b", "a"}, (None, 1.5)]
            chain = last
            for _ in range(depth):
                chain = wrap(chain)
            row = [chain, last]
            if is_cyclic:
                last.append(row)
            [text] = Rows().with_rows({(1, 1): (1, row)}, codec, True).groups()
            print(depth, is_cyclic, hashlib.sha256(text.encode()).hexdigest())


if __name__ == "__main__":
    main()
