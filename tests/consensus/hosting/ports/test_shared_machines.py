"""A forwarded call must mean the same machine in both programs."""

import pytest

from consensus.hosting.ports.shared_machines import SharedMachines, default_names
from consensus.machines.adapter import adapter_of
from consensus.machines.router import Router, SingleRouter
from consensus.services.deduplication import headers
from statemachines import Counter


def router_of(names):
    """No names stand for a single counter. A star marks the counter that once was alone."""
    if not names:
        return SingleRouter(adapter_of(Counter()))
    router = Router()
    for name in names.split():
        router.adapters[name.strip("*")] = adapter_of(Counter())
        if name.endswith("*"):
            router.unnamed, router.former_name = name.strip("*"), "Counter"
    return router


@pytest.mark.parametrize(
    ("forwarder", "leader", "name", "is_served"),
    [
        ("a b", "a", "a", True),
        ("a", "a b", "a", True),
        ("a", "a b", "b", True),
        ("a b", "a", "b", False),
        ("a* b", "", "b", False),
        ("Counter* b", "", "Counter", True),
        ("a* b", "", "", True),
        ("", "a* b", "", True),
        ("a* b", "a* c", "", True),
        ("a", "b", "", False),
        ("b", "a* b", "", False),
        ("a b", "a", "", False),
        ("a", "a b", "", False),
    ],
)
def test_the_leader_serves_only_the_machine_that_the_caller_means(
    forwarder, leader, name, is_served
):
    other, own = router_of(forwarder), router_of(leader)
    shared = SharedMachines(own, other.adapters if other.in_set else (), default_names(other))
    call = f'{name} {{"args":{{}},"method":"get"}}'.strip().encode()
    command = headers.keyed("key", call)
    assert shared.can_serve("query", [], call) is is_served
    assert shared.can_serve("poll", ["events", name], b"") is is_served
    assert shared.can_serve("propose", [[len(command)]], command) is is_served


def test_each_command_of_a_batch_counts():
    shared = SharedMachines(router_of("a"), ["a", "b"], [])
    assert shared.can_serve("propose", [[4, 4]], b"a {}a {}")
    assert not shared.can_serve("propose", [[4, 4]], b"a {}b {}")
