"""The SQL broker delivers tasks to a worker process, and the SQL backend returns their results."""

import subprocess
import sys

from celery import Celery

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

app = Celery(broker=f"sqla+{sqlalchemy_url()}", backend=f"db+{sqlalchemy_url()}")


@app.task(name="square")
def square(number):
    return number * number


if __name__ == "__main__":
    results = [square.delay(0)]
    assert results[0].state == "PENDING"  # Celery's processes must not create its tables at once
    command = [sys.executable, "-m", "celery", "--app", __spec__.name, "worker", "--concurrency=2"]
    with subprocess.Popen(command) as worker:
        try:
            results += [square.delay(number) for number in range(1, 10)]
            assert [each.get(timeout=120) for each in results] == [n * n for n in range(10)]
        finally:
            worker.terminate()
    assert stored("SELECT count(*) FROM celery_taskmeta WHERE status = 'SUCCESS'") == [(10,)]
