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

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
django.setup()
address, secret = os.environ["RAFTYARD_ENDPOINTS"], os.environ["RAFTYARD_SECRET"]
replica = Replica.open("data", client_address=address, secret=secret)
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
    with subprocess.Popen(command) as workers:
        try:
            while workers.poll() is None and replica.health().live:
                time.sleep(1)
            sys.exit("The member or gunicorn has stopped. The log has the reason.")
        finally:
            workers.terminate()  # they finish their requests before the member stops
