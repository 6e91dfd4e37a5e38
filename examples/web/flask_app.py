"""Flask: each server process is a member of the group, and handles requests in threads.

Start it once for each address::

    export MEMBERS=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
    ADDRESS=127.0.0.1:7001 gunicorn examples.web.flask_app:app --threads 8 --bind 127.0.0.1:8001
"""

import os
from datetime import date

from flask import Flask

from consensus import ConsensusError, Refused, Replica
from examples.web.errors import status_and_headers
from examples.web.visits import Visits

replica = Replica(os.environ["ADDRESS"], os.environ["MEMBERS"].split(","), switch_interval_s=0.0002)
visits = replica.replicate(Visits())
replica.start()  # gunicorn handles SIGTERM, and the member stops when the worker exits

app = Flask(__name__)


@app.post("/visits/<page>")
def record(page: str) -> dict[str, int]:
    return {"today": visits.record(page, date.today())}


@app.get("/visits/<page>")
def total(page: str) -> dict[str, int]:
    return {"total": visits.total(page)}


@app.errorhandler(Refused)
@app.errorhandler(ConsensusError)
def unavailable(error: Exception) -> tuple[dict[str, str], int, dict[str, str]]:
    return {"error": str(error)}, *status_and_headers(error)
