import contextlib
from functools import partial

import pytest

from consensus import ConsensusError, Replica, with_options
from consensus.problems import Code
from consensus.runtime.releases import NEWEST_RELEASE, release_name
from tests.consensus.group.failures.machines import WEAK, on_member
from tests.consensus.hosting.hosts import TIMING, addresses
from tests.waiting import wait_until_sync


class Members(dict):
    """The replicas by name; ``proxies`` has their first machine, and ``all`` every machine."""

    def __init__(self, directory, machines, names, **options):
        self.directory, self.machines, self.options = directory, machines, TIMING | options
        self.addresses, self.proxies, self.all = addresses(names), {}, {}

    def start(self, *names, members=None, **options):
        for name in names or reversed(self.addresses):
            path = self.directory / name
            replica = Replica(name, members or self.addresses, path, **self.options | options)
            self.all[name] = [replica.replicate(on_member(each, name)) for each in self.machines]
            self[name], self.proxies[name] = replica, self.all[name][0]
            replica.start()

    def stop(self, *names, crash=False):
        replicas = [self.pop(name) for name in names or [*self]]
        for replica in replicas if crash else ():
            replica._started().read(lambda runner: runner.node.halt("the test has crashed it"))
        for replica in replicas:
            replica.stop()

    def activate(self):
        """Log commands without an effect until all members have activated this release."""

        def is_active():
            with_options(self.proxies["a"], timeout_s=60).add_many(0)
            active = {replica.report().active_release for replica in self.values()}
            return active == {release_name(NEWEST_RELEASE)}

        wait_until_sync(is_active, 60, "the activation")

    def send(self, name, method, *arguments):
        """Log a call that stops its member, and return its index."""
        self[name].wait_ready()
        index = self[name].status().applied_index + 1
        call = getattr(with_options(self.proxies[name], timeout_s=1), method)
        with contextlib.suppress(ConsensusError):
            call(*arguments)
        return index

    def wait_paused(self, index, text="", names=()):
        def is_paused(name):
            status = self[name].status()
            return status.paused_index == index and text in " ".join(status.problems)

        for name in names or self:
            wait_until_sync(partial(is_paused, name), 60, f"{name} to pause at {index}: {text}")

    def states(self):
        """Return the state of each member, which must be healthy."""
        for name, replica in self.items():
            # The leader's view of a member that has just started or taken a state can be old.
            problems = replica.health(60).problems
            expected = Code.REDUNDANCY_LOST, Code.MEMBER_UNREACHABLE, Code.TIMER_FAILING
            assert [each for each in problems if each.code not in expected] == [], name
        return [self.proxies[name].read() for name in sorted(self)]


@pytest.fixture
def members(tmp_path):
    groups = []

    def start(*machines, names="abc", **options):
        groups.append(group := Members(tmp_path, machines, names, **options))
        group.start()
        for replica in group.values():
            replica.wait_ready()
        return group

    yield start
    WEAK.clear()
    for group in groups:
        group.stop()
