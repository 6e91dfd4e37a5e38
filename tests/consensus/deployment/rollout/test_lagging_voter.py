"""All members restart with a new release while one of them needs a snapshot."""

import pytest

from consensus import OutcomeUnknown
from tests.consensus.deployment.rollout.groups import release, started
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
    assert_recovered,
    in_node,
    redeploy,
    shop_of,
)
from tests.consensus.deployment.switch.programs import in_memory, on_disk
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SALES = 20


def restart_with_an_unapplied_sale(replica_group, kind, *, has_crashed):
    """The logs of a and b end with that sale, and begin after the end of c's log."""
    group = started(replica_group, release(1, kind=kind), snapshot_entries=3)
    group.replicas["c"].save_snapshot()
    group.stop("c", crash=has_crashed)
    for _ in range(SALES - 1):
        shop_of(group, "a").sell()
    group.settle()
    for name in "ab":
        group.replicas[name].save_snapshot()
        in_node(group, name, lambda node: setattr(node.group.parts.applier, "is_stopping", True))
    index = group.replicas["a"].status().applied_index

    async def propose(node):
        with pytest.raises(OutcomeUnknown):
            await node.propose(b'{"args":{},"method":"sell"}', 0.5)

    def has_sale(name):
        return group.replicas[name].status().engine.log_index > index

    group.replicas["a"]._run(propose)
    wait_until_sync(lambda: has_sale("a") and has_sale("b"), WAIT_S)
    redeploy(group, release(2, kind=kind), *group.names)
    return group


def wait_until_serving(group):
    wait_until_sync(lambda: all(it.health().serving for it in group.replicas.values()), WAIT_S)


@pytest.mark.parametrize("kind", [in_memory, on_disk])
def test_the_group_switches_after_clean_shutdowns(replica_group, kind):
    group = restart_with_an_unapplied_sale(replica_group, kind, has_crashed=False)
    wait_until_serving(group)
    assert_recovered(group, [1] * SALES + [2])


def test_the_status_asks_for_the_previous_release_after_a_crash(replica_group):
    group = restart_with_an_unapplied_sale(replica_group, in_memory, has_crashed=True)
    advice(group, "the program 'v1'", "a")
    redeploy(group, release(1), "a")
    wait_until_sync(lambda: group.replicas["b"].health().serving, WAIT_S)
    redeploy(group, release(2), "a")
    wait_until_serving(group)
    assert_recovered(group, [1] * (SALES + 1) + [2])
