"""Restarts and calls the members of a ``ReplicaGroup`` during a switch."""

import contextlib
import re

from consensus import ConsensusError
from consensus.deployment.switch import rules
from consensus.problems import Code
from tests.consensus.deployment.switch.programs import in_memory
from tests.waiting import wait_until_sync

WAIT_S = 60


def shop_of(group, member=""):
    return group.proxy(in_memory("", 0), member=member)


def redeploy(group, machine, *names, crash=False):
    group.stop(*names, crash=crash)
    group.start(*names, machines=(machine,), wait=False)


def in_node(group, name, function):
    """Return the result of a function of a member's node, which runs in its event loop."""

    async def call(node):
        return function(node)

    return group.replicas[name]._run(call)


def progress_of(group, name):
    return in_node(group, name, lambda node: node.group.switch_reports.own)


def leader_of(group, name):
    return in_node(group, name, lambda node: node.engine.status().leader)


def wait_blocked(group, *names):
    wait_until_sync(lambda: all(progress_of(group, it).is_blocked for it in names), WAIT_S)


def begin_automatically(group, name, label):
    """Repeat a member's request until the reports show a further step."""

    def latest(node):
        return rules.latest_state(node.group.switch_reports.members())

    async def has_begun(node):
        if (state := latest(node)).target == label or state.label == label:
            return True
        with contextlib.suppress(ConsensusError):
            await node.group.switch_requests.begin_automatically(label, state.step_index)
        return False

    wait_until_sync(lambda: group.replicas[name]._run(has_begun), WAIT_S)


def advice(group, pattern, *names):
    """Wait until a member has a problem with this pattern, and return the match."""
    matches = []

    def search():
        for name in names or group.replicas:
            texts = group.replicas[name].status().problems
            matches.extend(filter(None, (re.search(pattern, text) for text in texts)))
        return matches

    wait_until_sync(search, WAIT_S)
    return matches[0]


def assert_recovered(group, prices):
    """The next sale completes `prices`. No problem and no file of the trial remain."""
    shop_of(group).sell()
    for name, replica in group.replicas.items():
        # Until a prepared member has received the state, its own proxies fail immediately.
        wait_until_sync(lambda it=replica: it.health().serving, WAIT_S)
        assert shop_of(group, name).prices() == prices
        wait_until_sync(lambda it=replica: not it.health().problems, WAIT_S)
        for pattern in ("trial*", "before-switch*"):
            wait_until_sync(lambda it=replica, at=pattern: not [*it.directory.glob(at)], WAIT_S)
    assert Code.STATE_DIFFERS not in {problem.code for problem in group.problems()}


def assert_only_labels_differed(group):
    assert {problem.code for problem in group.problems()} <= {Code.LABEL_DIFFERS, Code.SWITCH_OPEN}
