"""Sends each paid ticket to its guest. Email is simulated by files in the directory "outbox"."""

import os
from pathlib import Path

from tickets import Ticket, Tickets

from consensus import SyncClient, proxy
from statemachines import subscribe

outbox = Path("outbox")
outbox.mkdir(exist_ok=True)

client = SyncClient(os.environ["RAFTYARD_ENDPOINTS"], secret=os.environ.get("RAFTYARD_SECRET"))


def send(event):
    ticket = event.value
    (outbox / f"{event.id}.txt").write_text(f"Dear {ticket.guest}, seat {ticket.seat} is yours.\n")


subscribe(proxy(client, Tickets), Ticket, name="mailer").run(send)
