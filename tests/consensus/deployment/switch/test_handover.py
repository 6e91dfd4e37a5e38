"""Members that have restarted before Begin take the state of the leader."""

import asyncio
import dataclasses
from collections import Counter
from unittest import mock

import pytest

from consensus import MethodMachine, command, context, query, with_options
from consensus.deployment.switch import handover, rules
from consensus.deployment.switch.handover import FRESH_TIMEOUTS, Handover
from consensus.deployment.switch.rules import Action, SwitchProgress, SwitchState, Trial
from consensus.hosting.leader import transfer_before_stop
from consensus.machines.state.attribute_state import AttributeState
from consensus.machines.state.frames import read_sections
from consensus.member.attachment import Attachment
from consensus.member.machine import GroupMachine
from consensus.services.deduplication.records import CallRecords
from consensus.services.events.history import EventHistory
from consensus.services.time.schedule import Schedule
from consensus.statemachine import releasing
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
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
BEGUN = SwitchState("v1", "v2", step_index=7)
SOURCE = SwitchProgress("v1", BEGUN, is_saved=True)
RECEIVER = SwitchProgress("v2", SwitchState("v1"), is_blocked=True)


def restarted(replica_group, former, following, names="bc", **options):
    """Return a group with two sales. The members with the next program lack the second."""
    group = replica_group(former, **options)
    shop_of(group).sell()
    for name in names:
        redeploy(group, following, name)
    shop_of(group, "a").sell()
    wait_blocked(group, *names)
    return group


def assert_complete(group, machine, prices):
    redeploy(group, machine, "a")
    assert_recovered(group, prices)
    assert_only_labels_differed(group)


def wait_for_state(group, *names):
    wait_until_sync(lambda: all(progress_of(group, it).has_loaded_begin for it in names), WAIT_S)


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("label", ["v1", ""])
def test_a_switch_finishes_without_the_last_member(replica_group, program, label):
    following = program("v2", 2, convert="100")
    group = restarted(replica_group, program(label, 1), following)
    group.replicas["b"].begin_switch("v2")
    assert shop_of(group, "b").sell() == 2
    group.restart("b", "c", crash=True, wait=False)
    assert shop_of(group, "c").prices() == [100, 100, 2]
    assert_complete(group, following, [100, 100, 2, 2])


@pytest.mark.slow
@both_kinds
def test_the_former_program_continues_after_a_handover_and_an_abort(replica_group, program):
    group = restarted(replica_group, program("v1", 1), program("v2", 2), "c", power_loss=True)
    group.stop("b")  # it could return with the next program, so the group does not abort by itself
    begin_automatically(group, "c", "v2")
    wait_for_state(group, "c")
    begun = progress_of(group, "c").state
    assert begun.is_automatic
    group.replicas["c"]._run(lambda node: node.group.switch_requests.abort_automatically(begun))
    assert shop_of(group, "a").sell() == 1
    aborted = progress_of(group, "a").state
    assert aborted.abort_index == aborted.step_index > begun.step_index
    group.lose_power("c")
    group.start("b", "c", machines=(program("v1", 1),))
    assert_recovered(group, [1, 1, 1, 1])
    group.restart()
    assert progress_of(group, "b").state == aborted


def count_calls(monkeypatch, *methods):
    counts = Counter()
    for kind, name in methods:
        method = getattr(kind, name)

        def counted(*args, key=(kind, name), method=method, **options):
            counts[key] += 1
            return method(*args, **options)

        monkeypatch.setattr(kind, name, counted)
    return counts


@pytest.mark.slow
@both_kinds
def test_the_state_is_serialized_once_and_loaded_once_by_each(replica_group, monkeypatch, program):
    group = restarted(replica_group, program("v1", 1), program("v2", 2))
    with_options(shop_of(group, "a"), idempotency_key="sale").sell()
    shop_of(group, "a").sell_later()
    sections = CallRecords, EventHistory, Schedule
    expected = {(kind, "load_steps"): 2 for kind in sections}
    if program is in_memory:
        expected[AttributeState, "prepare_load"] = 2
    serialized = []
    snapshot_without = GroupMachine._snapshot_without

    def note_state(self, omitted):
        serialized.append(self._gate.state.value)
        return snapshot_without(self, omitted)

    def timers(node):
        return [[*each.pending.values()] for each in node.group.machine.schedule.timers.values()]

    with monkeypatch.context() as patches:
        # Migrate waits while a leads.
        patches.setattr(Handover, "keeps_leadership", lambda self: self._engine.node_id == "a")
        patches.setattr(GroupMachine, "_snapshot_without", note_state)
        loads = count_calls(patches, *expected)
        group.replicas["a"].begin_switch("v2")
        wait_for_state(group, "b", "c")
        assert serialized.count(progress_of(group, "a").state) == 1
        assert loads == expected
        assert in_node(group, "b", timers) == in_node(group, "a", timers) != []
    assert with_options(shop_of(group, "b"), idempotency_key="sale", timeout_s=WAIT_S).sell() == 1
    assert_complete(group, program("v2", 2), [1, 1, 1, 2])


@pytest.mark.slow
def test_a_source_with_a_damaged_file_serializes_again(replica_group, monkeypatch, caplog):
    group = restarted(replica_group, in_memory("v1", 1), in_memory("v2", 2))
    with monkeypatch.context() as patches:
        patches.setattr(rules, "may_send", lambda *_: False)
        group.replicas["a"]._run(
            lambda node: node.group.coordinator.propose_step(Action.BEGIN, "v2")
        )
        wait_until_sync(lambda: progress_of(group, "a").is_saved, WAIT_S)
        path = max(group.directory.glob("a/snap/*.snap"))
        path.write_bytes(path.read_bytes().replace(b"[1,1]", b"[1,7]"))
    assert shop_of(group, "b").sell() == 2
    assert_complete(group, in_memory("v2", 2), [1, 1, 2, 2])
    assert "a saved snapshot cannot be sent" in caplog.text


class Notes(MethodMachine):
    def __init__(self):
        self.texts = []

    @command
    def add(self, text):
        self.texts.append(text)
        context.schedule(self.add, text, after=3600)


@pytest.mark.slow
def test_a_source_keeps_the_sections_of_begin_only_while_they_are_current(replica_group):
    group = replica_group(on_disk("v1", 1), Notes)

    def has_sections():
        return in_node(group, "a", lambda node: node.group.machine._begun is not None)

    def kept_and_new(node):
        for snapshot in node.group.machine.snapshot(), GroupMachine.snapshot(node.group.machine):
            with releasing(snapshot):
                yield [(it.name, it.used, [*it.chunks]) for it in read_sections(snapshot.chunks())]

    for attempt in "aborted", "completed":
        with_options(group.proxy(Notes, member="a"), idempotency_key=attempt).add(attempt * 9000)
        group.replicas["a"].begin_switch("v2")
        wait_until_sync(lambda: progress_of(group, "a").is_saved, WAIT_S)
        assert has_sections()
        kept, new = in_node(group, "a", lambda node: [*kept_and_new(node)])
        assert kept == new
        if attempt == "aborted":
            group.replicas["a"].abort_switch()
        else:
            group.stop("b", "c")
            group.start("b", "c", machines=(on_disk("v2", 2), Notes), wait=False)
            assert shop_of(group, "b").sell() == 2
        wait_until_sync(lambda: not has_sections(), WAIT_S)
    assert_only_labels_differed(group)


def strict(label, limit):
    class Shop(MethodMachine, label=label):
        def __init__(self):
            self.sales = []

        def dump_state(self):
            return self.sales

        def load_state(self, state):
            if len(state) > limit:
                raise ValueError
            self.sales = state

        @command
        def sell(self):
            self.sales.append(1)

        @query
        def prices(self):
            return self.sales

    return Shop


@pytest.mark.slow
def test_a_refused_state_is_a_failed_trial(replica_group):
    group = restarted(replica_group, strict("v1", 9), strict("v2", 1))
    group.replicas["a"].begin_switch("v2")
    for name in "bc":
        advice(group, "cannot use the group's state: Shop.load_state raised ValueError", name)
        assert progress_of(group, name).trial == Trial.FAILED
    group.replicas["b"].abort_switch()
    redeploy(group, strict("v1", 9), "b", "c")
    assert_recovered(group, [1, 1, 1])


@pytest.mark.slow
def test_a_leader_that_needs_its_log_sends_no_state_of_begin(replica_group, monkeypatch):
    group = restarted(replica_group, in_memory("v1", 1), in_memory("v2", 2))
    answers = []
    may_send = rules.may_send
    monkeypatch.setattr(Attachment, "needs_log", lambda *_: True)
    monkeypatch.setattr(rules, "takes_handover", lambda name, *_: name != "a")  # by an old report
    monkeypatch.setattr(
        rules,
        "may_send",
        lambda *args: answers.append(may_send(*args)) or answers[-1],
    )
    group.replicas["a"]._run(lambda node: node.group.coordinator.propose_step(Action.BEGIN, "v2"))
    answers.clear()
    wait_until_sync(lambda: len(answers) > 1 and progress_of(group, "a").error, WAIT_S)
    assert not any(answers)
    assert progress_of(group, "b").is_blocked
    assert_only_labels_differed(group)


@pytest.mark.slow
def test_a_leader_that_needs_its_log_sends_no_state_to_another_label(replica_group, monkeypatch):
    """The leader's last report of c is from before the restart, and has the group's label."""
    group = replica_group(in_memory("v1", 1), snapshot_entries=5)
    group.replicas["a"].transfer_leadership("a")
    group.stop("c")
    for _ in range(30):
        shop_of(group, "a").sell()

    def is_compacted(node):
        return node.engine.member.driver.log_commands < 20

    wait_until_sync(lambda: in_node(group, "a", is_compacted), WAIT_S)
    answers = []
    may_send = rules.may_send
    monkeypatch.setattr(Attachment, "needs_log", lambda *_: True)
    monkeypatch.setattr(
        rules, "may_send", lambda *args: answers.append(may_send(*args)) or answers[-1]
    )
    monkeypatch.setattr(handover, "FRESH_TIMEOUTS", 0)
    group.start("c", machines=(in_memory("v2", 2),), wait=False)
    wait_until_sync(lambda: any(answers) or len(answers) > 2, WAIT_S)
    monkeypatch.setattr(handover, "FRESH_TIMEOUTS", FRESH_TIMEOUTS)
    count = len(answers)
    group.replicas["c"]._run(lambda node: node.group.monitor.exchange.refresh())
    wait_until_sync(lambda: any(answers) or len(answers) > count + 2, WAIT_S)
    assert not any(answers)
    redeploy(group, in_memory("v1", 1), "c")
    assert with_options(shop_of(group, "c"), timeout_s=WAIT_S).prices() == [1] * 30
    assert_only_labels_differed(group)


def noting(label, *, has_note):
    @dataclasses.dataclass(slots=True)
    class Sale:
        price: int
        if has_note:
            note: str = ""

    class Shop(MethodMachine, label=label):
        def __init__(self):
            self.sales = []

        @command
        def sell(self, sale: Sale | None = None):
            self.sales.append(sale or Sale(1, "paid"))

        @query
        def prices(self):
            return [sale.note for sale in self.sales]

    return Shop


@pytest.mark.slow
def test_a_removed_field_survives_a_handover_and_an_abort(replica_group):
    former = noting("v1", has_note=True)
    group = restarted(replica_group, former, noting("v2", has_note=False), "c")
    group.replicas["a"].begin_switch("v2")
    wait_for_state(group, "c")
    group.replicas["a"].abort_switch()
    redeploy(group, former, "c")
    assert_recovered(group, ["paid"] * 3)


@pytest.mark.slow
def test_the_leader_waits_for_a_receiver_until_it_stalls(replica_group, monkeypatch):
    group = restarted(replica_group, in_memory("v1", 1), in_memory("v2", 2))
    take_state = Handover._take_state

    async def only_b(self, index):
        await (take_state(self, index) if self._engine.node_id == "b" else asyncio.Event().wait())

    monkeypatch.setattr(Handover, "_take_state", only_b)
    group.replicas["a"].begin_switch("v2")
    wait_for_state(group, "b")
    assert in_node(group, "a", lambda node: node.group.handover.keeps_leadership())
    monkeypatch.setattr(handover, "STALL_S", 0)
    wait_until_sync(lambda: progress_of(group, "b").state.label == "v2", WAIT_S)
    advice(group, "Start it with the program 'v2'", "a")
    assert_only_labels_differed(group)


@pytest.mark.slow
def test_a_snapshot_that_a_state_request_overtakes_is_no_error(replica_group, caplog):
    group = replica_group(in_memory("v1", 1))
    shop_of(group, "c").sell()

    async def compact_and_request(node):
        member = node.engine.member
        member.background.compact()
        member.driver.request_state(0, compacts=True)
        await member.background.wait_compacted()
        member.driver.cancel_state_request()
        return member.background._failure

    assert "waits for the state" in group.replicas["c"]._run(compact_and_request)
    assert "snapshot failed" not in caplog.text


@pytest.mark.slow
def test_a_stopping_leader_chooses_a_member_with_its_label(replica_group):
    async def first_target(node):
        engine = node.engine
        with mock.patch.object(
            engine, "transfer_automatically", wraps=engine.transfer_automatically
        ) as spy:
            await transfer_before_stop(node)
        return spy.call_args_list[0].args[0]

    group = replica_group(in_memory("v1", 1))
    for name, successor in ["bc", "cb"]:
        group.replicas["a"].transfer_leadership("a")
        redeploy(group, in_memory("v2", 2), name)
        shop_of(group, "a").sell()
        members = in_node(group, "a", lambda node: node.group.switch_reports.members)
        wait_until_sync(lambda at=name, read=members: read()[at].is_blocked, WAIT_S)
        assert group.replicas["a"]._run(first_target) == successor
        wait_until_sync(lambda at=successor: leader_of(group, at) == at, WAIT_S)
        group.restart("a", name, machines=(in_memory("v1", 1),))
    assert_only_labels_differed(group)


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("outcome", ["v1", "v2"])
def test_a_blocked_member_compacts_its_log(replica_group, program, outcome):
    group = restarted(replica_group, program("v1", 1), program("v2", 2), "c", snapshot_entries=5)

    def is_short(node):
        is_long = node.engine.transfer_control.has_long_log()
        return not is_long and len(node.group.parts.applier.unapplied()) < 12

    for _ in range(5):
        for _ in range(12):
            shop_of(group, "a").sell()
        wait_until_sync(lambda: in_node(group, "c", is_short), WAIT_S)
    wait_until_sync(lambda: len([*group.directory.glob("c/snap/*.snap")]) in (1, 2, 3), WAIT_S)
    if outcome == "v1":
        redeploy(group, program("v1", 1), "c")
        assert_recovered(group, [1] * 63)
    else:
        group.restart("c", crash=True, wait=False)
        group.switch(program("v2", 2))
        assert_recovered(group, [1] * 62 + [2])


@pytest.mark.parametrize(
    "leader",
    [
        SOURCE._replace(is_saved=False),
        SOURCE._replace(needs_log=True),
        SOURCE._replace(is_blocked=True),
        SOURCE._replace(label="v3"),
    ],
)
def test_only_a_current_leader_that_has_saved_is_a_source(leader):
    assert rules.takes_handover("b", "a", {"a": SOURCE, "b": RECEIVER}, "abc")
    assert rules.may_send(SOURCE, "v2")
    assert not rules.takes_handover("b", "a", {"a": leader, "b": RECEIVER}, "abc")
    assert not rules.may_send(leader, "v2")


@pytest.mark.parametrize(
    "other",
    [
        RECEIVER._replace(state=BEGUN, trial=Trial.FAILED),
        RECEIVER._replace(label="v3"),
    ],
)
def test_a_leader_awaits_no_member_that_will_not_take_its_state(other):
    assert rules.awaited_receivers("a", {"a": SOURCE, "b": RECEIVER, "c": other}, "abc") == ["b"]


@pytest.mark.parametrize(
    ("leader", "sources"),
    [
        (SOURCE, []),
        (SOURCE._replace(is_saved=False, error="the disk is full"), ["c"]),
        (SOURCE._replace(label="v2", trial=Trial.RUNNING), []),
        (SOURCE._replace(label="v2", trial=Trial.FAILED), ["c"]),
    ],
)
def test_a_leader_that_has_failed_hands_over_to_a_source(leader, sources):
    assert rules.needed_sources("a", {"a": leader, "b": RECEIVER, "c": SOURCE}, "abc") == sources
