import asyncio
import contextlib
import sys

from store import Store

from consensus import Node
from consensus.engines.native import NativeEngine
from consensus.engines.pysyncobj import PySyncObjEngine

ENGINES = {"pysyncobj": PySyncObjEngine, "native": NativeEngine}


@contextlib.asynccontextmanager
async def running(kind, members):
    async with contextlib.AsyncExitStack() as stack:
        nodes = []
        for name in members:
            engine = ENGINES[kind](name, members, f"data/{kind}/{name}", snapshot_entries=100)
            nodes.append(await stack.enter_async_context(Node(Store(), engine)))
        yield nodes


async def main(kind, *addresses):
    async with running(kind, dict(zip("abc", addresses, strict=True))) as (a, b, _):
        applied = await a.propose(b"set colour blue", timeout_s=30)
        print("version:", applied.result)
        print("b reads:", await b.query(b"colour", timeout_s=30))
        await asyncio.gather(*(b.propose(b"set key%d x" % n, timeout_s=30) for n in range(300)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
