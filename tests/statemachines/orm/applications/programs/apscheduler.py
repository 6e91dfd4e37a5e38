"""A scheduler runs and removes a job that an earlier scheduler has stored."""

import queue

from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.background import BackgroundScheduler

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored


def new_scheduler():
    store = {"type": "sqlalchemy", "url": sqlalchemy_url()}
    return BackgroundScheduler({"apscheduler.jobstores.default": store}, timezone="UTC")


first = new_scheduler()
first.start(paused=True)
first.add_job("math:factorial", "date", [5], id="once", misfire_grace_time=None)
first.add_job("math:factorial", "interval", [6], id="daily", days=1)
assert stored("SELECT id FROM apscheduler_jobs ORDER BY id") == [("daily",), ("once",)]

second, events = new_scheduler(), queue.Queue()
second.add_listener(events.put, EVENT_JOB_EXECUTED)
second.start()
assert events.get(timeout=120).retval == 120
second.shutdown()
assert stored("SELECT id FROM apscheduler_jobs") == [("daily",)]
