"""Workers that share a job queue.

Start three copies, each with its own address first. Then type "CUSTOMER AMOUNT" into any of them:

python -m examples.workers 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003

Set CLIENT_ADDRESS=127.0.0.1:8001 for one copy to see the jobs in `raftyard console`.
"""

import os
import signal
import sys
import threading

from consensus import Replica
from statemachines import Job, Lease, Locks, Queue, consume, hold, singleton

signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # shut down cleanly
address = os.environ.get("CLIENT_ADDRESS")
replica = Replica(sys.argv[1], sys.argv[2:], client_address=address, switch_interval_s=0.0002)
jobs, locks = replica.replicate(Queue()), replica.replicate(Locks())
consumer = consume(jobs, deliveries_max=15)  # gives up on a job after about three hours


def submit() -> None:
    for line in sys.stdin:
        if line.strip():
            jobs.push(line.strip())
    consumer.close()


def report(lease: Lease) -> None:
    print(f"report {lease.token}: {jobs.size()['free']} jobs wait\n", end="", flush=True)


def bill(job: Job) -> None:
    customer, amount = job.item.split()
    with hold(locks, f"customer/{customer}") as lock:
        print(f"billed {customer} {amount} with token {lock.token}\n", end="", flush=True)


with replica, singleton(locks, "report", report, interval_s=5):  # on one process at a time
    threading.Thread(target=submit, daemon=True).start()
    consumer.run(bill)  # retries a job that raises; if a worker dies, another gets its job
