"""Leader election: one of several programs leads, and the next takes over when it fails.

The leader sends heartbeats to keep its leadership. Each of its writes includes its term, and the
store refuses terms below the largest that it has seen. A paused leader that was replaced therefore
cannot write.

    python -m examples.machines.leader_election [--engine native|pysyncobj|local]
"""

from __future__ import annotations

import asyncio

from consensus import Handle, Node, Refused
from examples.machines.group import run
from statemachines import Elections

TTL_MS = 1000


class Store:
    """The resource that the leader writes to; it keeps the largest term."""

    largest_term = 0

    def write(self, who: str, term: int) -> None:
        """Take a write of the newest leader, refuse those of older ones."""
        taken = term >= self.largest_term
        self.largest_term = max(term, self.largest_term)
        print(f"store: {who}, term {term}: {'written' if taken else 'refused, an older term'}")


async def candidate(node: Node, name: str, store: Store, beats: int) -> int:
    """Campaign; as the leader, write and send ``beats`` heartbeats, then stop sending."""
    elections = Handle(node, Elections)
    while True:
        office = await elections.campaign(election="billing", candidate=name, ttl_ms=TTL_MS)
        if office["leads"]:
            break
        await asyncio.sleep(TTL_MS / 10_000)
    print(f"{name}: leads in term {office['term']}")
    store.write(name, office["term"])
    for _ in range(beats):
        await asyncio.sleep(TTL_MS / 4000)
        await elections.heartbeat(election="billing", term=office["term"])
    print(f"{name}: is paused and sends no more heartbeats")
    return int(office["term"])


async def main(nodes: list[Node]) -> None:
    """Leader election on a replicated machine."""
    store = Store()
    first = asyncio.create_task(candidate(nodes[0], "host-1", store, beats=2))
    second = asyncio.create_task(candidate(nodes[1], "host-2", store, beats=2))
    terms = await asyncio.gather(first, second)

    early = min(range(2), key=lambda number: terms[number])
    print(f"host-{early + 1}: resumes and acts as the leader")
    store.write(f"host-{early + 1}", terms[early])
    try:
        await Handle(nodes[2], Elections).heartbeat(election="billing", term=terms[early])
    except Refused as refusal:
        print(f"host-{early + 1}: hears: {refusal}")


if __name__ == "__main__":
    run(Elections, main)
