"""Clean stops leave commands that no member has applied: invariant 8 of the rules."""

import asyncio
from concurrent.futures import Future

import pytest

from consensus import OutcomeUnknown, Replay, with_options
from consensus.deployment.switch import rules
from consensus.deployment.switch.drops import Drops
from consensus.deployment.switch.entries import encode_step
from consensus.deployment.switch.rules import Action, SwitchProgress, SwitchState
from consensus.member.attachment import Attachment
from consensus.services.failures.notes import Notes
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    assert_only_labels_differed,
    assert_recovered,
    begin_automatically,
    in_node,
    leader_of,
    progress_of,
    redeploy,
    shop_of,
    wait_blocked,
)
from tests.consensus.deployment.switch.programs import in_memory, on_disk
from tests.waiting import wait_until_sync

both_kinds = pytest.mark.parametrize("program", [in_memory, on_disk])


def stopped_before_a_sale(replica_group, program):
    """Return blocked members with v2. The log has a sale, and the run of a timer that sells."""
    group = replica_group(program("v1", 1))
    shop_of(group).sell()
    shop_of(group).sell_later()
    group.settle()
    for name in group.names:
        in_node(group, name, lambda node: setattr(node.group.parts.applier, "is_stopping", True))
    index = group.replicas["a"].status().applied_index

    async def propose(node):
        with pytest.raises(OutcomeUnknown):
            await node.propose(b'{"args":{},"method":"sell"}', 0.05)

    group.replicas["a"]._run(propose)
    group.clock.advance(61)

    def has_log(name):
        return in_node(group, name, lambda node: node.engine.status().log_index) > index + 1

    wait_until_sync(lambda: all(map(has_log, group.names)), WAIT_S)
    redeploy(group, program("v2", 2), *group.names)
    wait_blocked(group, *group.names)
    return group


def promise_without_begin(group, monkeypatch):
    """Return the Begin that the leader would have proposed."""
    steps = []
    with monkeypatch.context() as patch:
        patch.setattr(Drops, "_propose", lambda _, step: steps.append(step))

        def request(node):
            node.group.drops.begin("v2", node.group.gate.state.value.step_index)
            return steps

        wait_until_sync(lambda: in_node(group, "a", request), WAIT_S)
    return steps[0]


@pytest.mark.slow
@both_kinds
def test_begin_drops_the_sale_and_keeps_the_timer(replica_group, program):
    group = stopped_before_a_sale(replica_group, program)
    begin_automatically(group, "b", "v2")
    wait_until_sync(
        lambda: with_options(shop_of(group), timeout_s=WAIT_S).prices() == [1, 2], WAIT_S
    )
    group.restart(crash=True)
    assert_recovered(group, [1, 2, 2])


@pytest.mark.slow
@both_kinds
def test_the_former_program_keeps_the_commands_before_a_late_begin(
    replica_group, program, monkeypatch
):
    group = stopped_before_a_sale(replica_group, program)
    begin = promise_without_begin(group, monkeypatch)
    redeploy(group, program("v1", 1), "c")
    wait_until_sync(lambda: leader_of(group, "c") == "c", WAIT_S)
    assert shop_of(group, "c").sell() == 1
    group.replicas["c"]._run(
        lambda node: node.group.parts.proposals.propose_vote(encode_step(begin))
    )
    redeploy(group, program("v1", 1), "a", "b")
    assert_recovered(group, [1, 1, 1, 1, 1])
    log = group.replicas["c"].read_log()
    steps = [entry.arguments["action"] for entry in log if entry.kind == "switch"]
    assert steps.index(Action.KEEP) < steps.index(Action.BEGIN)


@pytest.mark.slow
@both_kinds
def test_the_former_program_runs_no_dropped_command(replica_group, program, monkeypatch):
    group = stopped_before_a_sale(replica_group, program)
    first_dropped = promise_without_begin(group, monkeypatch).drops_after + 1
    group.stop("c")
    monkeypatch.setattr(rules, "may_migrate", lambda *_: False)
    begin_automatically(group, "b", "v2")
    group.start("c", machines=(program("v1", 1),), wait=False)
    wait_until_sync(lambda: progress_of(group, "c").state.is_open, WAIT_S)
    assert shop_of(group, "c").prices() == [1]
    group.replicas["c"].abort_switch()
    redeploy(group, program("v1", 1), "a", "b")
    group.settle()
    group.advance(0)
    assert_recovered(group, [1, 1, 1])
    group.stop()
    with Replay(program("v1", 1)(), group.directory / "c", rerun_from=first_dropped) as replay:
        assert replay.machine.prices() == [1, 1, 1]


@pytest.mark.slow
def test_a_member_applies_nothing_while_it_saves_for_a_stop(replica_group, monkeypatch):
    group = replica_group(in_memory("v1", 1))
    shop = shop_of(group, "a")
    shop.sell()
    group.settle()
    save_state = Attachment.save_state

    async def save_and_receive(attachment):
        await save_state(attachment)
        await asyncio.to_thread(shop.sell)
        await attachment._engine.read_index(WAIT_S)

    with monkeypatch.context() as patch:
        patch.setattr(Attachment, "save_state", save_and_receive)
        group.replicas["c"].stop()
    redeploy(group, in_memory("v2", 2), "c")
    wait_until_sync(lambda: progress_of(group, "c").applied_max, WAIT_S)
    assert progress_of(group, "c").applied_max == progress_of(group, "c").state_index
    assert_only_labels_differed(group)


@pytest.mark.slow
@pytest.mark.parametrize("has_removed_limit", [False, True])
def test_a_shutdown_during_a_snapshot_installation_is_clean(replica_group, has_removed_limit):
    group = replica_group(in_memory("v1", 1), snapshot_entries=5)
    shop = shop_of(group, "a")
    shop.sell()
    redeploy(group, in_memory("v2", 2), "c")
    shop.sell()
    wait_blocked(group, "c")
    applier = in_node(group, "c", lambda node: node.group.parts.applier)
    failures = applier.layer.failures
    restored_steps, record_stop = failures.restored_steps, failures.record_stop
    installing, recorded, installed = Future(), Future(), Future()

    def delayed_steps(index):
        steps = restored_steps(index)
        if has_removed_limit:
            yield next(steps)
        installing.set_result(index)
        yield recorded
        yield from steps
        installed.set_result(None)

    async def record_and_install():
        await record_stop()
        recorded.set_result(None)
        await asyncio.wait_for(asyncio.wrap_future(installed), WAIT_S)

    failures.restored_steps, failures.record_stop = delayed_steps, record_and_install
    wait_until_sync(lambda: installing.done() or not shop.sell(), WAIT_S)
    delivered_index = applier.delivered_index
    shop.sell()
    group.replicas["c"].stop()
    assert installed.done()
    limit = Notes.read(group.directory / "c").applied_max
    assert limit is not None and limit <= delivered_index
    assert_only_labels_differed(group)


@pytest.mark.slow
def test_nothing_is_dropped_after_a_member_was_removed(replica_group):
    group = replica_group(in_memory("v1", 1))
    for name in "bc":
        redeploy(group, in_memory("v2", 2), name)
    shop_of(group, "a").sell()
    wait_blocked(group, "b", "c")
    group.stop("a")
    group.replicas["b"].remove_member("a")

    def members():
        return in_node(group, "b", lambda node: node.group.drops.members())

    wait_until_sync(lambda: all(members()[name].applied_max for name in "bc"), WAIT_S)
    assert rules.droppable_after("v2", members(), "bc") == 0
    assert_only_labels_differed(group)


@pytest.mark.slow
def test_nothing_is_dropped_after_a_member_has_lost_its_log(replica_group):
    """Only a has applied the acknowledged sale, and its damaged log no longer shows that."""
    group = replica_group(in_memory("v1", 1))
    shop_of(group).sell()
    group.restart()
    for name in "bc":
        redeploy(group, in_memory("v2", 2), name)
    (segment,) = group.directory.glob("a/wal/*.wal")
    shop_of(group, "a").sell()
    wait_blocked(group, "b", "c")
    shop_of(group, "a").sell()
    group.stop("a", crash=True)
    first, between, second = segment.read_bytes().rsplit(b"sell", 2)
    segment.write_bytes(first + b"sold" + between + b"sell" + second)

    def report_of_a(node):
        return node.group.drops.members(), node.group.failures.resolver.is_blocked

    for _ in range(2):  # the second start finds an intact log
        group.start("a", machines=(in_memory("v2", 2),), wait=False)
        wait_until_sync(lambda: in_node(group, "a", report_of_a)[1], WAIT_S)
        for name in "bca" * 2:
            group.replicas[name]._run(lambda node: node.group.monitor.exchange.refresh())
        members, _ = in_node(group, "a", report_of_a)
        assert rules.droppable_after("v2", members, "abc") == 0
        group.stop("a")
    group.start("a", machines=(in_memory("v1", 1),), wait=False)
    redeploy(group, in_memory("v1", 1), "b", "c")
    assert_recovered(group, [1, 1, 1, 1])


BLOCKED = SwitchProgress("v2", SwitchState("v1"), is_blocked=True, state_index=5, applied_max=5)


@pytest.mark.parametrize(
    ("learner", "index"),
    [
        (BLOCKED, 5),
        (BLOCKED._replace(label="v3", state_index=0, applied_max=3), 5),
        (BLOCKED._replace(applied_max=6), 0),
        (BLOCKED._replace(state_index=6, applied_max=6), 0),
        (SwitchProgress(), 0),
    ],
)
def test_each_member_must_know_that_it_has_applied_no_later_command(learner, index):
    assert rules.droppable_after("v2", {"a": BLOCKED, "d": learner}, "a") == index
