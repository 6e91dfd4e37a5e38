"""Replicas on loopback, whose arguments can differ from start to start."""

import subprocess
import sys

from consensus import Replica
from consensus.launcher.ports import free_addresses
from tests.consensus.served import Notes

SECRET = "only for the tests of this project"
TIMING = {"election_timeout_ms": 500, "heartbeat_interval_ms": 50}


def addresses(names):
    return dict(zip(names, free_addresses(len(names)), strict=True))


def raftyard(*arguments):
    command = [sys.executable, "-m", "consensus.cli", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=100)


class Hosts(dict):
    """The running replicas by name; ``notes`` has their proxies, ``machines`` their objects."""

    def __init__(self, directory):
        self.directory = directory
        self.notes = {}
        self.machines = {}

    def start(self, name, members, machine=Notes, **options):
        replica = Replica(name, members, self.directory / name, **TIMING | options)
        self.machines[name] = machine()
        self.notes[name] = replica.replicate(self.machines[name])
        replica.start()
        self[name] = replica
        return self.notes[name]

    def start_all(self, members, clients=None, **options):
        for name in reversed(members):
            notes = self.start(name, members, client_address=(clients or {}).get(name), **options)
        for name in members:
            self[name].wait_ready()
        return notes

    def stop(self, *names):
        for name in names or list(self):
            self.pop(name).stop()
