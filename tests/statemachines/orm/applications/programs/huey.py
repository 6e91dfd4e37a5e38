"""A consumer with two worker processes runs tasks. huey calls ``sqlite3.connect`` itself."""

import importlib
import subprocess
import sys

from huey import SqliteHuey
from huey.storage import SqliteStorage

from statemachines.sqlite import dbapi
from tests.statemachines.orm.applications.programs import driver_url, stored


class ReplicatedStorage(SqliteStorage):
    def _create_connection(self):
        return dbapi.connect(self.filename, isolation_level=None)


huey = SqliteHuey(filename=driver_url(), storage_class=ReplicatedStorage)


@huey.task()
def square(number):
    return number * number


def main():
    results = [square(number) for number in range(9)]
    results.append(square.schedule((9,), delay=1))
    assert stored("SELECT count(*) FROM task") == [(10,)]
    command = [sys.executable, "-m", "huey.bin.huey_consumer", f"{__name__}.huey"]
    with subprocess.Popen([*command, "--workers=2", "--worker-type=process"]) as consumer:
        try:
            squares = [result.get(blocking=True, timeout=120) for result in results]
        finally:
            consumer.terminate()
    assert squares == [number * number for number in range(10)]
    assert stored("SELECT count(*) FROM task") == [(0,)]


if __name__ == "__main__":
    importlib.import_module(__spec__.name).main()  # a task's name includes that of its module
