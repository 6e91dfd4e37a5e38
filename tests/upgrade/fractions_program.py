"""A program with fractions, which release 0.8 has learned. It runs with each release from 0.7 on.

With the variable ``REGISTER`` it registers the class itself, with functions unless the value is
``copy``. Its arguments are one of:

- ``apply MINOR``: print what some commands do in a group whose active release is 0.MINOR;
- ``constants``: print the snapshots of a machine with fractions in class attributes;
- ``read FILE``: print the state in a snapshot;
- ``serve DIRECTORY OWN MEMBERS...``: run a member, and print the value of each line of input.
"""

import dataclasses
import functools
import os
import sys
from collections import defaultdict
from fractions import Fraction
from pathlib import Path

from consensus import MethodMachine, Replica, Table, command, context, query, register_type
from consensus.types import Entry
from tests.upgrade.internals import Call

if os.environ.get("REGISTER") == "copy":
    register_type(Fraction)
elif os.environ.get("REGISTER"):
    register_type(Fraction, str, Fraction)


@dataclasses.dataclass
class Stake:
    share: object

    @functools.cached_property
    def half(self):
        return Fraction(1, 2)


class Shares(MethodMachine, atomic=True):
    def __init__(self):
        self.rows = Table()
        self.kept = []

    @command
    def put(self, key: str, share=Fraction(1, 7)) -> None:
        self.rows[key] = Stake(share)

    @command
    def keep(self, share) -> None:
        self.kept += [share, share]

    @command
    def third(self):
        return Fraction(1, 3)

    @command
    def announce(self) -> None:
        context.emit(Fraction(1, 3))

    @command
    def postpone(self) -> None:
        context.schedule(self.put, "later", Fraction(1, 3), after=3600)

    @command
    def count(self) -> None:
        self.rows["counts"] = defaultdict(Fraction)

    @command
    def cache(self) -> float:
        self.kept.append(stake := Stake(1))
        return float(stake.half)

    @query
    def shares(self):
        return [row.share for row in self.rows.values() if type(row) is Stake]


class Rates(MethodMachine):
    USUAL = Fraction(1, 3)
    TIERS = [Fraction(1, 2)]  # noqa: RUF012

    def __init__(self):
        self.resets = 0

    @command
    def reset(self) -> None:
        self.resets += 1
        self.TIERS[0] = Fraction(1, 2)


def constants():
    rates = Rates()
    print(rates.state_hash().hex(), b"".join(rates.snapshot().chunks()))
    rates.apply(Entry(1, 1, 0, Rates.encode("reset")))
    print(rates.state_hash().hex(), b"".join(rates.snapshot().chunks()))


def apply(minor):
    shares = Shares()
    shares._raftyard_adapter.time.release = (0, int(minor))
    for index, method in enumerate(["put", "third", "announce", "postpone", "count", "cache"], 1):
        call = Call(method, {"key": "a"} if method == "put" else {}, encode_result=True)
        logged = shares.prepare_command(call.encode(None))
        result = shares.apply(Entry(1, index, 0, logged))
        print(method, logged.decode(), result.get("failed", result))
    if os.environ.get("REGISTER") or minor != "7":
        shares.apply(Entry(1, 7, 0, Shares.encode("keep", share=Fraction(-2, 3))))
    print(shares.state_hash().hex())
    print(b"".join(shares.snapshot().chunks()).decode())


def read(path):
    (shares := Shares()).restore(Path(path).read_bytes().strip())
    print(shares.state_hash().hex())
    print(dict(shares.rows), shares.kept)


def add(directory, address, snapshot_entries):
    """Add six shares to a directory, print all of them, and crash."""
    replica = Replica(address, [address], directory, snapshot_entries=int(snapshot_entries))
    shares = replica.replicate(Shares())
    replica.start()
    count = len(shares.shares())
    for number in range(count + 2, count + 8):
        shares.put(f"{number:02}", Fraction(1, number))
    print(*shares.shares(), flush=True)
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
