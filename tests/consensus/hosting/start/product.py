"""The hosts of a product that creates and opens its members."""

import pytest

from consensus import (
    Replica,
)
from consensus.launcher.ports import free_addresses
from tests.consensus.hosting.hosts import TIMING
from tests.consensus.served import Notes

TIMEOUT_S = 60


class Product(dict):
    """The running replicas by the names of their directories."""

    def __init__(self, home):
        self.home = home
        self.at = dict(zip("abcxyz", free_addresses(6), strict=True))
        self.notes = {}

    def create(self, node, **arguments):
        return Replica.create(self.home / node, self.at[node], **TIMING | arguments)

    def start(self, node, **arguments):
        self[node] = replica = Replica.open(self.home / node, **TIMING | arguments)
        self.notes[node] = replica.replicate(Notes())
        replica.start()
        return self.notes[node]

    def install(self, nodes):
        """Create a group with one note."""
        for node in nodes:
            self.create(node, join=None if node == "a" else self.at["a"])
            self.start(node)
            self[node].wait_ready(TIMEOUT_S)
        self.notes["a"].add("first")

    def stop(self, nodes=None):
        for node in list(nodes or self):
            self.pop(node).stop()

    def voters(self, node):
        return {each.id: each.address for each in self[node].list_members() if not each.learner}


@pytest.fixture
def product(tmp_path):
    created = Product(tmp_path)
    yield created
    created.stop()
