import pytest

from consensus import Replica
from statemachines.sqlite.sqlalchemy import SqlalchemyDatabase
from tests.interop import free_ports

TIMEOUT_S = 60


@pytest.fixture
def serve(tmp_path):
    """Return a function that starts a group of one member and returns its client address."""
    replicas = []

    def start(*machines, **options):
        peer, client = (f"127.0.0.1:{port}" for port in free_ports(2))
        directory = tmp_path / f"member{len(replicas)}"
        replica = Replica(
            peer, directory=directory, client_address=client, timeout_s=TIMEOUT_S, **options
        )
        replicas.append(replica)
        for machine in machines:
            replica.replicate(machine)
        replica.start()
        return client

    start.replicas = replicas
    yield start
    for replica in replicas:
        replica.stop()


@pytest.fixture
def address(serve):
    return serve(SqlalchemyDatabase())
