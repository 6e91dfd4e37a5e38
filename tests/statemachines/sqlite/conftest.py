import pytest

from tests.statemachines.sqlite.members import Driver, Members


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
def members(tmp_path):
    group = Members(tmp_path)
    yield group
    for replica in group.replicas.values():
        replica.stop()
