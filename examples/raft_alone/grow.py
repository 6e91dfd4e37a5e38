import asyncio
import sys

from demo import running
from store import Store

from consensus import AddMember, Node, PromoteMember
from consensus.engines.native import NativeEngine
from consensus.errors import GroupUnhealthy, LearnerNotReady


async def change(node, step):
    async with asyncio.timeout(60):
        while True:
            try:
                return await node.change_membership([step], timeout_s=30)
            except GroupUnhealthy, LearnerNotReady:  # a member is connecting or catching up
                await asyncio.sleep(0.1)


async def main(*addresses):
    members = dict(zip("abcd", addresses, strict=True))
    async with running("native", {name: members[name] for name in "abc"}) as (a, _, _):
        await change(a, AddMember("d", members["d"], learner=True))
        async with Node(Store(), NativeEngine("d", members, "data/native/d", join=True)) as d:
            await change(a, PromoteMember("d"))
            print("d reads:", await d.query(b"colour", timeout_s=30))
            print("voters:", *sorted(m.id for m in a.status().engine.members if not m.learner))


asyncio.run(main(*sys.argv[1:]))
