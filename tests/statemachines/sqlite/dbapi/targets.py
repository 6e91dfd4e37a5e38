"""Starts a member behind each kind of target that the driver accepts."""

from contextlib import closing

from consensus import Replica, SyncClient, proxy
from statemachines.sqlite import Database
from tests.interop import free_ports


def start_target(kind, directory, cleanup, machine=Database):
    """Start a member, and return a first argument of ``connect`` for it."""
    if kind == "replica":
        replica = Replica("127.0.0.1:1", engine="local")
        replica.replicate(machine())
        return cleanup.enter_context(replica)
    peer, address = (f"127.0.0.1:{port}" for port in free_ports(2))
    replica = Replica(peer, directory=directory / "member", client_address=address)
    own_proxy = replica.replicate(machine())
    cleanup.enter_context(replica)
    client = cleanup.enter_context(closing(SyncClient([address])))
    targets = {
        "own proxy": own_proxy,
        "client": client,
        "client's proxy": proxy(client, machine),
        "endpoints": [address],
        "url": f"raftyard://{address}",
    }
    return targets[kind]
