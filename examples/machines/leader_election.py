"""Leader election: one of several programs leads, and the next takes over when it fails.

The leader sends heartbeats to keep its leadership. Each of its writes includes its term, and the
store rejects terms below the largest that it has seen. A paused leader that was replaced therefore
cannot write. For a function that runs on the leader, see ``singleton`` in ``examples/workers.py``.

    python -m examples.machines.leader_election [--engine native|pysyncobj|local]
"""

from __future__ import annotations

from consensus import Refused
from examples.machines.group import run
from statemachines import Elections


class Store:
    """The resource that the leader writes to; it keeps the largest term."""

    largest_term = 0

    def write(self, who: str, term: int) -> None:
        """Accept a write from the newest leader, and reject writes from earlier leaders."""
        taken = term >= self.largest_term
        self.largest_term = max(term, self.largest_term)
        print(f"store: {who}, term {term}: {'written' if taken else 'refused, an older term'}")


async def become_leader(elections: Elections, name: str, ttl_ms: int) -> int:
    """Wait in the queue of candidates; return the term."""
    while not (office := await elections.campaign.aio("billing", name, ttl_ms))["leads"]:
        async for election in elections.observe.watch("billing"):
            if election is None or name not in election["candidates"]:
                break
    print(f"{name}: leads in term {office['term']}")
    return int(office["term"])


async def main(on_n1: Elections, on_n2: Elections, _: Elections) -> None:
    """Leader election on a replicated machine."""
    store = Store()
    old_term = await become_leader(on_n1, "host-1", ttl_ms=1000)
    store.write("host-1", old_term)
    print("host-1: is paused and sends no heartbeats")

    term = await become_leader(on_n2, "host-2", ttl_ms=30_000)
    store.write("host-2", term)
    await on_n2.heartbeat.aio("billing", term)

    print("host-1: resumes and acts as the leader")
    store.write("host-1", old_term)
    try:
        await on_n1.heartbeat.aio("billing", old_term)
    except Refused as refusal:
        print(f"host-1: gets the error: {refusal}")


if __name__ == "__main__":
    run(Elections, main)
