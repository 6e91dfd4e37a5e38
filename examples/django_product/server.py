"""Starts this host's member, migrates the database, and runs gunicorn with the given arguments."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import django

from consensus import Replica
from examples.django_product.schema import WrongSchema, migrate
from statemachines.sqlite.django import DjangoDatabase

for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
    signal.signal(number, lambda *_: sys.exit())
django.setup()
replica = Replica.open(
    "data",
    client_address=os.environ["RAFTYARD_ENDPOINTS"],
    secret=os.environ["RAFTYARD_SECRET"],
    accepted_secret=os.environ.get("RAFTYARD_ACCEPTED_SECRET"),
    switch_interval_s=0.0002,
)
replica.replicate(DjangoDatabase())
with replica:
    while (health := replica.health()).live and not health.ready:
        time.sleep(0.2)
    if not health.live:
        sys.exit("The member has stopped. Its log has the reason.")
    try:
        migrate(replica, Path("backups"))
    except WrongSchema as error:
        sys.exit(str(error))
    command = [sys.executable, "-m", "gunicorn", "examples.django_product.wsgi", *sys.argv[1:]]
    # In this process group, gunicorn would get the terminal's Ctrl-C, and drop running requests.
    with subprocess.Popen(command, process_group=0) as workers:
        try:
            while workers.poll() is None and replica.health().live:
                time.sleep(1)
            sys.exit("The member or gunicorn has stopped. The log has the reason.")
        finally:
            workers.terminate()  # they finish their requests before the member stops
