import pytest

from tests.consensus.hosting.hosts import Hosts


@pytest.fixture
def hosts(tmp_path):
    created = Hosts(tmp_path)
    yield created
    created.stop()
