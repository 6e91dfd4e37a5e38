"""Sends each paid ticket to its guest. Email is simulated by files in the directory "outbox"."""

import os
from pathlib import Path

from consensus import SyncClient, proxy
from statemachines import Queue, consume

outbox = Path("outbox")
outbox.mkdir(exist_ok=True)

client = SyncClient(os.environ["RAFTYARD_ENDPOINTS"], secret=os.environ.get("RAFTYARD_SECRET"))


def send(job):
    seat, guest = job.item["seat"], job.item["guest"]
    (outbox / f"{seat}.txt").write_text(f"Dear {guest}, seat {seat} is yours.\n")


consume(proxy(client, Queue, "mails"), deliveries_max=15).run(send)
