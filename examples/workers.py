"""Workers that share a job queue.

Start three copies, each with its own address first. Then type "CUSTOMER AMOUNT" into any of them:

python -m examples.workers 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
"""

import signal
import sys
import threading

from consensus import Replica
from statemachines import Lease, Locks, Queue, consume, hold, singleton

signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # shut down cleanly
replica = Replica(sys.argv[1], sys.argv[2:], switch_interval_s=0.0002)
jobs, locks = replica.replicate(Queue()), replica.replicate(Locks())
consumer = consume(jobs)


def submit() -> None:
    for line in sys.stdin:
        if line.strip():
            jobs.push(line.strip())
    consumer.close()


def report(lease: Lease) -> None:
    print(f"report {lease.token}: {jobs.size()['free']} jobs wait\n", end="", flush=True)


with replica, singleton(locks, "report", report, interval_s=5):  # on one process at a time
    threading.Thread(target=submit, daemon=True).start()
    for job in consumer:  # if a worker dies, another worker gets its job
        with hold(locks, f"customer/{job.item.split()[0]}") as lock:
            print(f"billed {job.item} with token {lock.token}\n", end="", flush=True)
