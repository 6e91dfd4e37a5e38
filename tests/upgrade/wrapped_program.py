"""``python wrapped_program.py DIRECTORY``, with an old release on the path: use a wrapped machine.

It writes the data directory ``data``, and the callers' results as ``results.json``.
``tests/upgrade/stored/wrapped-1.tar.xz`` has both from the releases 0.8 and 0.12.
"""

import asyncio
import json
import sys
from pathlib import Path

from consensus import MethodMachine, Node, StateMachine, command, context, query
from consensus.engines.native import NativeEngine


class Orders(MethodMachine):
    def __init__(self):
        self.orders = []

    @command
    def place(self) -> list:
        self.orders.append([str(context.uuid7()), list(context.release())])
        return self.orders[-1]

    @query
    def read(self) -> list:
        return self.orders


class Wrapper(StateMachine):
    def __init__(self):
        self.inner = Orders()

    def apply(self, entry):
        return self.inner.apply(entry)

    def query(self, request):
        return self.inner.query(request)

    def snapshot(self):
        return self.inner.snapshot()

    def restore(self, data):
        self.inner = Orders()
        self.inner.restore(data)


async def write(directory):
    engine = NativeEngine("a", {"a": "127.0.0.1:46205"}, directory / "data")
    async with Node(Wrapper(), engine) as node:
        results = [(await node.propose(Orders.encode("place"))).result for _ in range(2)]
    (directory / "results.json").write_text(json.dumps(results))


if __name__ == "__main__":
    asyncio.run(write(Path(sys.argv[1])))
