"""A program whose effect depends on its release. As a script, it is a client that calls it.

The script also runs in the tree of the previous release of Raftyard.
"""

import itertools
import json
import os
import select
import sys

from consensus import MethodMachine, SyncClient, Table, command, migration, proxy, query

RELEASE = int(os.environ.get("LEDGER_RELEASE", "0"))
IS_BROKEN = "LEDGER_IS_BROKEN" in os.environ
OPTIONS = {"label": f"v{RELEASE}", "version": 1 + IS_BROKEN} if RELEASE else {"label": ""}
ROWS = 1000


class Ledger(MethodMachine, **OPTIONS):
    def __init__(self):
        self.balances = Table(dict.fromkeys(range(ROWS), 0))
        self.payments = []

    @command
    def pay(self, payment: str) -> int:
        self.balances[len(self.payments) % ROWS] += RELEASE
        self.payments.append((payment, RELEASE))
        return RELEASE

    @query
    def read(self):
        return self.payments, sum(self.balances.values())

    if IS_BROKEN:

        @migration(2)
        def convert(self):
            raise ValueError


def pay_until_input_ends(name, endpoints):
    results = {}
    with SyncClient(endpoints) as client:
        ledger = proxy(client, Ledger, timeout_s=30)
        for number in itertools.count():
            results[f"{name} {number}"] = ledger.pay(f"{name} {number}")
            if select.select([sys.stdin], [], [], 0.005)[0]:
                break
    return results


if __name__ == "__main__":
    print(json.dumps(pay_until_input_ends(sys.argv[1], sys.argv[2:])))
