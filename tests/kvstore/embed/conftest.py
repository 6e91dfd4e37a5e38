import pytest

from kvstore.pytest_plugin import kvstore_cluster as kvstore_cluster
from kvstore.pytest_plugin import kvstore_member as kvstore_member


@pytest.fixture
def kvstore_settings():
    return {"client_options": {"timeout_s": 30}}
