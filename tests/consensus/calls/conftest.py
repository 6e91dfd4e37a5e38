import contextlib
from types import SimpleNamespace

import pytest

from consensus import Replica
from consensus.launcher.ports import free_addresses
from tests.consensus.calls.ledger import Ledger


@pytest.fixture
def start_members(tmp_path):
    """Starts replicas of a ``Ledger`` with client ports."""
    with contextlib.ExitStack() as running:

        def start(names="a", **options):
            peers, members = dict(zip(names, free_addresses(len(names)), strict=True)), []
            for name, address in zip(names, free_addresses(len(names)), strict=True):
                replica = Replica(name, peers, tmp_path / name, client_address=address, **options)
                ledger = replica.replicate(Ledger())
                running.enter_context(replica)
                members.append(SimpleNamespace(replica=replica, ledger=ledger, address=address))
            for member in members:
                member.ledger.echo(None)
            return members

        yield start


@pytest.fixture
def member(start_members):
    return start_members()[0]
