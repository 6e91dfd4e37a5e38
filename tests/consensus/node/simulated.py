"""Real nodes in simulated time, so that tests of rates and delays do not depend on the host."""

import asyncio
import contextlib
import functools
import time
from collections import Counter
from concurrent.futures import Future
from unittest import mock

from consensus import BytesSnapshot, Committed, ConsensusError, Node, QueueFull, StateMachine
from consensus.node import flow_control, overload, proposals, window
from tests.consensus.node.scripted import ScriptedEngine

UNCOMMITTED_BYTES_MAX = 64 << 20
"""Beyond this, the native engine drops commands too."""


class SimulatedLoop(asyncio.SelectorEventLoop):
    """Jumps to its next timer instead of waiting for it."""

    def __init__(self):
        super().__init__()
        self.now_s, select = 1000.0, self._selector.select

        def jump(timeout_s):
            assert timeout_s is not None, "nothing will ever happen"
            if not (events := select(0)):
                self.now_s += timeout_s + 1e-7  # a loop that waits for the clock must end
            return events

        self._selector.select = jump

    def time(self):
        return self.now_s


def simulate(main):
    """Run a coroutine in simulated time."""
    with asyncio.Runner(loop_factory=SimulatedLoop) as runner, contextlib.ExitStack() as stack:
        for module in time, flow_control, overload, proposals, window:
            stack.enter_context(mock.patch.object(module, "monotonic", runner.get_loop().time))
        return runner.run(main)


def simulated(test):
    """Make a coroutine function a test that runs in simulated time."""

    @functools.wraps(test)
    def run(*args, **named):
        simulate(test(*args, **named))

    return run


def cost_of(command):
    return float(command[:50].split()[1])


class Worker(StateMachine, never_waits="is_renewal"):
    """A command is a name and the seconds that it takes. Each batch takes ``batch_s`` more."""

    def __init__(self, batch_s):
        self.batch_s, self.busy_s, self.applied = batch_s, 0.0, []

    def apply_steps(self, entries):
        seconds = self.batch_s + sum(cost_of(each.command) for each in entries)
        asyncio.get_running_loop().call_later(seconds, (done := Future()).set_result, None)
        yield done
        self.busy_s += seconds
        return [self.apply(each) for each in entries]

    def apply(self, entry):
        self.applied.append(entry.command[:50].split()[0].decode())

    def query(self, request):
        return None

    def snapshot(self):
        return BytesSnapshot(b"")

    def restore(self, data):
        pass

    def is_renewal(self, command):
        return command.startswith(b"renew")

    def _raftyard_is_never_shed(self, command):
        return command.startswith(b"release")


class DelayingEngine(ScriptedEngine):
    """Commits each batch on all members of its group after the group's ``commit_s``."""

    def __init__(self, group):
        super().__init__()
        self.group, self._bytes = group, 0

    def propose(self, proposals):
        super().propose(proposals)
        size = sum(len(each.command) for each in proposals)
        if self._bytes + size > UNCOMMITTED_BYTES_MAX:
            self.refuse(QueueFull("too many bytes are not committed"))
            return
        self._bytes += size
        asyncio.get_running_loop().call_later(self.group.commit_s, self._commit, proposals, size)

    def _commit(self, proposals, size):
        self._bytes -= size
        self.group.commit(proposals)


class Group:
    """Nodes with a common log, and the outcome and end of each call that ``call`` has made."""

    def __init__(self, size=1, commit_s=0.003, batch_s=0.0):
        self.commit_s = commit_s
        self.nodes = [Node(Worker(batch_s), DelayingEngine(self)) for _ in range(size)]
        self.outcomes, self.ends_s = {}, {}
        self.index = self._calls = 0
        self._stack = contextlib.AsyncExitStack()

    async def __aenter__(self):
        for node in self.nodes:
            await self._stack.enter_async_context(node)
        self.began_s = time.monotonic()
        return self

    async def __aexit__(self, *_):
        await self._stack.aclose()

    def reveal_costs(self):
        """Let the members know each cost in advance, as if it had a method of its own."""
        for node in self.nodes:
            node._layer.kinds.expected_s = lambda commands: sum(map(cost_of, commands))

    def commit(self, proposals):
        run = Committed.of(1, self.index + 1, proposals)
        self.index = run.last_index
        for node in self.nodes:
            node.committed([run])

    @property
    def now_s(self):
        return time.monotonic() - self.began_s

    async def call(self, seconds, timeout_s=7.0, member=0, kind="work", size=0):
        """Return "Applied", or the name of the error."""
        self._calls += 1
        name = f"{kind}{self._calls}"
        command = f"{name} {seconds}".encode().ljust(size)
        try:
            outcome = await self.nodes[member].propose(command, timeout_s)
        except ConsensusError as error:
            outcome = error
        self.outcomes[name], self.ends_s[name] = type(outcome).__name__, self.now_s
        return type(outcome).__name__

    async def gather(self, count, seconds, **options):
        """Make all calls at once, and count their outcomes."""
        return Counter(await asyncio.gather(*(self.call(seconds, **options) for _ in range(count))))

    async def offer(self, rate, duration_s, seconds, **options):
        """Make calls at a fixed rate. ``seconds`` can be a function, to vary their cost."""
        calls = []
        for _ in range(round(rate * duration_s)):
            cost_s = seconds() if callable(seconds) else seconds
            calls.append(asyncio.create_task(self.call(cost_s, **options)))
            await asyncio.sleep(1 / rate)
        return Counter(await asyncio.gather(*calls))

    def rate(self, from_s, to_s):
        """Return how many calls per second have returned a result in that time."""
        ends_s = [self.ends_s[name] for name, each in self.outcomes.items() if each == "Applied"]
        return sum(from_s <= each < to_s for each in ends_s) / (to_s - from_s)

    async def recovery_s(self):
        """Return how long a further command takes, and check the outcomes of all calls."""
        began_s = self.now_s
        assert await self.call(0, timeout_s=1000) == "Applied"
        applied = set(self.nodes[0].machine.applied)
        assert len(applied) == len(self.nodes[0].machine.applied)
        for name, outcome in self.outcomes.items():
            assert outcome == "OutcomeUnknown" or (name in applied) == (outcome == "Applied"), name
        return self.now_s - began_s
