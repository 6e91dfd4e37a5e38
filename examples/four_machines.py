"""A counter, a map, a queue and a lock in one group.

Run it in three terminals, each with another address first::

    python examples/four_machines.py 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
"""

import sys

from consensus import Replica
from statemachines import Counter, Locks, Map, Queue

replica = Replica(sys.argv[1], sys.argv[2:])
counter, config = replica.replicate(Counter()), replica.replicate(Map())
jobs, locks = replica.replicate(Queue()), replica.replicate(Locks())
replica.start()
config.put("colour", "blue")
jobs.push("resize cat.png")
print(counter.add(1), locks.acquire("backup", owner=replica.name, ttl_ms=60_000)["held"])
input("Press Enter to stop this member.\n")
