import contextlib
from functools import partial

import pytest

from consensus import ConsensusError, with_options
from consensus.problems import Code
from consensus.runtime.releases import NEWEST_RELEASE, release_name
from consensus.testing import ReplicaGroup
from consensus.testing.group import _Member
from tests.consensus.hosting.hosts import TIMING
from tests.consensus.services.failures.machines import WEAK, on_member
from tests.waiting import wait_until_sync


class Members(ReplicaGroup):
    """A group in real time whose machines know their member. Its starts do not wait."""

    def __init__(self, *machines, **options):
        super().__init__(*machines, start=False, **TIMING | {"checking": False} | options)
        self.machines, self.clocks = machines, {}

    def __getitem__(self, name):
        return self.replicas[name]

    @property
    def proxies(self):
        return {name: callers[0] for name, callers in self.callers.items()}

    def start(self, *names, **options):
        for name in names or reversed(self.names):
            machines = tuple(partial(on_member, each, name) for each in self.machines)
            own = {"machines": machines, "wait": False, "clock": self.clocks.get(name)}
            super().start(name, **options | own)

    def add_learner(self, name):
        """Add a member without starting it."""
        members = self["a"].add_member(name, self._network.address(name), learner=True)
        self._members[name] = _Member([], (), options={"members": members, "join": True})
        self.names += (name,)

    def activate(self):
        """Log commands without an effect until all members have activated this release."""

        def is_active():
            with_options(self.proxies["a"], timeout_s=60).add_many(0)
            active = {replica.report().active_release for replica in self.replicas.values()}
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

        for name in names or self.replicas:
            wait_until_sync(partial(is_paused, name), 60, f"{name} to pause at {index}: {text}")

    def states(self):
        """Return the state of each member, which must be healthy."""
        for name, replica in self.replicas.items():
            # The leader's view of a member that has just started or taken a state can be old.
            problems = replica.health(60).problems
            expected = Code.REDUNDANCY_LOST, Code.MEMBER_UNREACHABLE, Code.TIMER_FAILING
            assert [each for each in problems if each.code not in expected] == [], name
        return [self.proxies[name].read() for name in sorted(self.replicas)]


@pytest.fixture
def members(tmp_path):
    groups = []

    def start(*machines, size=3, start=True, kind=Members, **options):
        groups.append(group := kind(*machines, size=size, parent=tmp_path, **options).__enter__())
        if start:
            group.start()
            group.settle()
        return group

    yield start
    WEAK.clear()
    for group in groups:
        group.__exit__(AssertionError)  # problems are expected
