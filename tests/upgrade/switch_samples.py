"""Opens the stored samples of a switch."""

import contextlib

from consensus import Replica
from consensus.launcher.ports import free_addresses


@contextlib.contextmanager
def opened(directory, program):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
    shop = replica.replicate(program())
    with replica:
        yield replica, shop
