"""A member or a worker in any release since 0.11. Each line of input gets one line of output.

A member prints its problems. A worker reads a queue's name, and fails each of its free jobs.
"""

import json
import logging
import sys

from consensus import Replica, SyncClient, command, proxy
from statemachines import Queue, consume


class Forwarding(Queue):
    """An override that would pass a new argument on to a ``release`` that does not have it."""

    @command
    def release(self, id: int, receipt: int, worker=None, delay_ms: int = 0, **more) -> dict:
        return super().release(id, receipt, worker, delay_ms, **more)


QUEUES = {"Queue": Queue, "Forwarding": Forwarding}


def fail(job):
    consumer.close()
    raise ConnectionError("private")


if __name__ == "__main__":
    if len(sys.argv) > 2:
        directory, own, client_address, *members = sys.argv[1:]
        replica = Replica(own, members, directory, client_address=client_address)
        for kind in QUEUES.values():
            replica.replicate(kind())
        with replica:
            for _ in sys.stdin:
                print(json.dumps(replica.status().problems), flush=True)
    else:
        logging.disable()
        with SyncClient(sys.argv[1]) as client:
            for line in sys.stdin:
                consumer = consume(proxy(client, QUEUES[line.strip()], timeout_s=100), ttl_s=600)
                consumer.run(fail)
                print("[]", flush=True)
