import pytest

from statemachines.sqlite import Database
from tests.statemachines.sqlite.members import TIMEOUT_S, Driver, Members


@pytest.fixture
def drive(tmp_path):
    """Return a function that opens a machine without a node."""
    drivers = []

    def open_machine(*kind):
        drivers.append(Driver(tmp_path / f"machine{len(drivers)}", *kind))
        return drivers[-1]

    yield open_machine
    for driver in drivers:
        driver.machine.close()


@pytest.fixture
def members(request, tmp_path):
    """Three members that are not started, or as many as an indirect parameter says."""
    options = {"checking": False, "timeout_s": TIMEOUT_S, "start": False}
    group = Members(Database, size=getattr(request, "param", 3), parent=tmp_path, **options)
    yield group.__enter__()
    group.__exit__(AssertionError)  # problems are expected
