"""A member or client that uses the recipes without a pause, in any release that has them.

For each line of input it prints how many rounds it has finished, and its problems.
"""

import json
import os
import sys
import threading
from pathlib import Path

from consensus import MethodMachine, Replica, SyncClient, command, context, proxy, with_options
from statemachines import Locks, Queue, Semaphores, consume, hold, singleton

TTL_S = 20


class Outbox(MethodMachine):
    @command
    def send(self, mail: str) -> None:
        context.emit(mail)


def exclusively(name):
    """Fail if another process is in the same section."""
    (shared / name).touch(exist_ok=False)
    stopping.wait(0.005)
    (shared / name).unlink()


def work():
    global rounds
    with_options(semaphores, timeout_s=100).configure("a", 1)  # the members are still starting
    while not stopping.is_set():
        with hold(locks, "a", ttl_s=TTL_S):
            exclusively("lock")
        with hold(semaphores, "a", ttl_s=TTL_S):
            exclusively("permit")
        jobs.push(os.getpid())
        for job in consume(jobs, ttl_s=TTL_S):
            job.ack()
            break
        rounds += 1


if __name__ == "__main__":
    shared, own, client_address, *members = Path(sys.argv[1]), *sys.argv[2:]
    if members:
        directory = shared / own.replace(":", "-")
        caller = Replica(
            own, members, directory, client_address=client_address, snapshot_entries=50
        )
        locks, semaphores, jobs = map(caller.replicate, (Locks(), Semaphores(), Queue()))
        caller.replicate(Queue(), "mails")
        caller.replicate(Outbox())
    else:
        caller = SyncClient(client_address.split(","))
        locks, semaphores, jobs = (proxy(caller, each) for each in (Locks, Semaphores, Queue))
    rounds, stopping = 0, threading.Event()
    threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))
    with caller, singleton(locks, "b", lambda _: exclusively("task"), interval_s=0.1, ttl_s=TTL_S):
        worker = threading.Thread(target=work)
        worker.start()
        for _ in sys.stdin:
            problems = caller.status().problems if members else []
            print(json.dumps([rounds, problems]), flush=True)
        stopping.set()
        worker.join()
