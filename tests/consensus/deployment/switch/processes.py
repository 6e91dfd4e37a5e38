"""Members of ``raftyard serve`` whose program a test replaces."""

import contextlib

import attrs

from consensus import MethodMachine, SyncClient, command, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.waiting import wait_until_sync

WAIT_S = 90
SOURCE = """
import os, threading
from consensus import MethodMachine, command, migration

class Shop(MethodMachine, label={label!r}, version={version}):
    def __init__(self):
        self.total = 0

    @command
    def add(self):
        self.total += 1
        return self.total
"""
MIGRATION = "\n    @migration(2)\n    def convert(self):\n        {}\n"


class Shop(MethodMachine):
    @command
    def add(self): ...


class Deployment:
    def __init__(self, cluster, client):
        self.cluster = cluster
        self.client = client
        self.shop = proxy(client, Shop, timeout_s=WAIT_S)
        self._releases = 0

    def start(self, names, label, convert="", environment=()):
        """Restart members with a program. `convert` is the body of its migration."""
        self._releases += 1
        directory = self.cluster.directory / f"release-{self._releases}"
        directory.mkdir()
        source = SOURCE.format(label=label, version=2 if convert else 1)
        (directory / "shop.py").write_text(source + (MIGRATION.format(convert) if convert else ""))
        program = Program.serve("shop:Shop", directory)
        self.cluster.program = attrs.evolve(program, environment=dict(environment))
        for member in map(self.cluster.named, names):
            self.cluster.kill(member)
            self.cluster.launch(member)

    def wait_for_advice(self, text):
        def has_advice():
            statuses = self.client.status().values()
            return any(text in each for status in statuses for each in status.get("problems", ()))

        wait_until_sync(has_advice, WAIT_S)

    def wait_for_end(self, name):
        self.cluster.named(name).process.wait(WAIT_S)

    def wait_until_healthy(self):
        def is_healthy():
            return all(each.ready and not each.problems for each in self.client.health().values())

        wait_until_sync(is_healthy, WAIT_S)


@contextlib.contextmanager
def deployment(directory, names):
    cluster = Cluster(Program.serve("shop:Shop"), directory, names=list(names))
    try:
        with SyncClient(cluster.endpoints, operation_timeout_s=WAIT_S) as client:
            yield Deployment(cluster, client)
    finally:
        cluster.stop()
