"""A group of replicas for the drills about members. It remembers what it has acknowledged."""

import contextlib
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from consensus import SyncClient
from consensus.cli import status
from tests.consensus.hosting.hosts import Hosts, addresses
from tests.waiting import wait_until_sync

TIMEOUT_S = 60
any_origin = pytest.mark.parametrize("origin", ["founded", "grown", "restored"])


class Members(Hosts):
    """Members with the names a to f. Each keeps its arguments until ``run`` changes them."""

    def __init__(self, directory):
        super().__init__(directory)
        self.at = addresses("abcdef")
        self.endpoints = addresses("abcdef")
        self.arguments = {}
        self.acknowledged = []

    def listed(self, names):
        return {name: self.at[name] for name in names}

    def run(self, name, **changes):
        """Start or restart a member. The changes stay unless the start is refused."""
        if name in self:
            self.stop(name)
        arguments = self.arguments.get(name, {}) | changes
        self.start(name, client_address=self.endpoints[name], timeout_s=TIMEOUT_S, **arguments)
        self.arguments[name] = arguments

    def join(self, name, contact, **options):
        self.run(name, members=self.listed(name), join=self.at[contact], restore=None, **options)

    def create(self, origin, names="abc", **options):
        """Start a group that is "founded", "grown" from its first member, or "restored"."""
        if origin == "restored":
            self.create("founded", "f")
            options["restore"] = self.directory / "backup"
            self["f"].backup(options["restore"])
            self.lose("f")
        founders = names[0] if origin == "grown" else names
        for name in reversed(founders):
            self.run(name, members=self.listed(founders), **options)
        for name in names[len(founders) :]:
            self.join(name, founders, **options)
        self.assert_whole(names)

    def lose(self, *names):
        for name in names:
            if name in self:
                self.stop(name)
            shutil.rmtree(self.directory / name)

    def replace(self, old, new, contact):
        """Remove a member, and let a new one join at its address."""
        self[contact].wait_ready(TIMEOUT_S)
        self[contact].remove_member(old)
        self.at[new] = self.at[old]
        self.join(new, contact)

    def write(self, name):
        note = f"note {len(self.acknowledged)} through {name}"
        self.notes[name].add(note)
        self.acknowledged.append(note)

    def problem(self, names, code, text=""):
        """Wait until the health check of one of these members has such a problem, and return it."""
        found = []

        def has_appeared():
            problems = [it for name in names for it in self[name].health().problems]
            found.extend(it for it in problems if it.code == code and text in it)
            return found

        wait_until_sync(has_appeared, TIMEOUT_S, f"{names} reports {code}: {text}")
        return found[0]

    def halt_reason(self, name):
        wait_until_sync(lambda: self[name].status().halted, TIMEOUT_S, f"{name} halts")
        return self[name].status().halted

    def command(self, name, members):
        """Run ``raftyard status`` or ``raftyard health``; return the exit code and the words."""
        endpoints = ",".join(self.endpoints[member] for member in members)
        arguments = ["--endpoints", endpoints, "--timeout", str(TIMEOUT_S)]
        result = CliRunner().invoke(getattr(status, name), arguments, catch_exceptions=False)
        return result.exit_code, " ".join(result.output.split())

    def assert_whole(self, voters):
        """Check that one group has these voters and all data, and passes the strict check."""
        secret = self.arguments[voters[0]].get("secret")
        with SyncClient([self.endpoints[name] for name in self], secret=secret) as client:
            wait_for_health(client)
        self.write(voters[0])
        for name, replica in self.items():
            assert self.notes[name].all() == self.acknowledged
            assert {it.id for it in replica.list_members() if not it.learner} == set(voters)


@pytest.fixture
def group(tmp_path):
    members = Members(tmp_path)
    yield members
    members.stop()


def wait_for_health(client, warnings=()):
    """Wait until each endpoint is healthy, and has exactly the warnings with these codes."""
    found = {}

    def is_healthy():
        found.update(client.health())
        return all(
            health and {problem.code for problem in health.problems} == set(warnings)
            for health in found.values()
        )

    try:
        wait_until_sync(is_healthy, TIMEOUT_S)
    except AssertionError:
        pytest.fail(f"not healthy: {found}")


@contextlib.contextmanager
def load(call):
    """Repeat a call in a thread during the block and once after it. Its first error is raised."""
    has_ended = threading.Event()

    def repeat():
        while not has_ended.wait(0.02):
            call()
        call()

    with ThreadPoolExecutor(1) as pool:
        calls = pool.submit(repeat)
        try:
            yield
        finally:
            has_ended.set()
        calls.result()
