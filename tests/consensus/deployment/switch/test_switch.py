"""Switches of groups of replicas."""

import asyncio
import dataclasses
import itertools
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from consensus import (
    ConfigError,
    MethodMachine,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
    Replica,
    SwitchRefused,
    Unsupported,
    command,
    proxy,
    query,
    with_options,
)
from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import encode_step
from consensus.deployment.switch.rules import Action, SwitchProgress, SwitchStep
from consensus.errors import InvalidCommand, SnapshotFailed
from consensus.problems import Code
from consensus.services.deduplication import headers
from consensus.services.reports.table import ReportTable
from statemachines import Counter
from tests.consensus.deployment.switch.groups import advice, redeploy, shop_of, wait_blocked
from tests.consensus.deployment.switch.programs import in_memory, on_disk
from tests.consensus.hosting.status.waiting import wait_for
from tests.waiting import wait_until_sync


@pytest.fixture(params=[in_memory, pytest.param(on_disk, marks=pytest.mark.slow)])
def program(request):
    return request.param


def wait_for_problem(group, member, text):
    replica = group.replicas[member]
    wait_until_sync(lambda: any(text in problem for problem in replica.status().problems))


def assert_prices(group, prices, *expected_codes):
    group.settle()
    for name in group.replicas:
        assert shop_of(group, name).prices() == prices
    assert {problem.code for problem in group.problems()} <= set(expected_codes)


@pytest.mark.slow_variants
@pytest.mark.parametrize("labels", [("v1", "v2"), ("", "v2"), ("v1", "")])
@pytest.mark.parametrize("size", [3, 1])
def test_each_command_has_the_effect_of_one_program(replica_group, program, labels, size):
    group = replica_group(program(labels[0], 1), size=size)
    shop_of(group).sell()
    group.switch(program(labels[1], 2))
    shop_of(group).sell()
    group.restart(crash=True)
    assert_prices(group, [1, 2])
    report = group.replicas["a"].report()
    assert (report.label, report.next_label) == (labels[1], None)


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 1])
def test_a_test_group_waits_for_a_late_switch(replica_group, monkeypatch, size):
    group = replica_group(in_memory("v1", 1), size=size)
    may_migrate, chances = rules.may_migrate, itertools.count()
    monkeypatch.setattr(rules, "may_migrate", lambda *it: may_migrate(*it) and next(chances) > 20)
    group.switch(in_memory("v2", 2))
    assert all(replica.health().serving for replica in group.replicas.values())
    group.problems()


@pytest.mark.slow
def test_calls_and_timers_wait_for_the_migrations(replica_group, program):
    group = replica_group(program("v1", 1), power_loss=True)
    shop = shop_of(group)
    shop.sell()
    shop.sell_later()
    group.replicas["b"].begin_switch("v2")
    group.advance(60)
    assert shop.prices() == [1]
    group.lose_power()
    group.start()
    with ThreadPoolExecutor() as pool:
        redeploy(group, program("v2", 2, convert="100"), "a")
        group.replicas["a"].wait_ready()  # as a supervisor does before it restarts the next
        selling = pool.submit(shop_of(group, "a").sell)
        for name in "bc":
            redeploy(group, program("v2", 2, convert="100"), name)
            group.replicas[name].wait_ready()
        assert selling.result() == 2
    group.advance(0)
    assert_prices(group, [100, 2, 2], Code.LABEL_DIFFERS)


@pytest.mark.slow
@pytest.mark.parametrize("crash", [False, True])
def test_a_member_that_misses_a_switch_takes_the_state(replica_group, program, crash):
    group = replica_group(program("v1", 1))
    shop_of(group).sell()
    group.stop("c", crash=crash)
    shop_of(group).sell()
    group.switch(program("v2", 2))
    shop_of(group).sell()
    assert_prices(group, [1, 1, 2])
    group.restart(crash=True)
    assert_prices(group, [1, 1, 2])


@pytest.mark.slow
def test_a_member_with_the_former_program_still_votes(replica_group, program):
    group = replica_group(program("v1", 1))
    group.replicas["a"].transfer_leadership("c")
    group.replicas["a"].begin_switch("v2")
    for name in "ab":
        redeploy(group, program("v2", 2), name)
    shop = shop_of(group, "a")
    with pytest.raises(Exception, match="MemoryError"):
        shop.exhaust()
    group.stop("b")
    assert shop.sell() == 2
    wait_for_problem(group, "c", "Start it with the program 'v2'")
    with pytest.raises(InvalidCommand, match="nothing was skipped"):
        group.replicas["c"].skip_entry(group.replicas["c"].status().paused_index)
    redeploy(group, program("v2", 2), "b", "c")
    assert_prices(group, [2], Code.LABEL_DIFFERS, Code.VOTE_PENDING)


@pytest.mark.slow
def test_a_member_with_another_program_is_not_available(replica_group):
    group = replica_group(in_memory("v1", 1))
    redeploy(group, in_memory("v2", 2), "a")
    wait_for_problem(group, "a", "Start it with the program 'v1'")
    report = wait_for(
        group.replicas["b"].report,
        lambda it: (
            it.from_leader
            and all(member.reachable for member in it.members)
            and any(problem.code is Code.LABEL_DIFFERS for problem in it.problems)
            and it.members[1].available
            and it.members[2].available
        ),
    )
    assert report.tolerated_failures == 0
    redeploy(group, in_memory("v1", 1), "a")
    wait_until_sync(lambda: group.replicas["b"].report().tolerated_failures == 1, 30)
    assert_prices(group, [], Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_a_client_does_not_wait_at_a_member_with_another_program(replica_group):
    group = replica_group(in_memory("v1", 1), ports=True)
    redeploy(group, in_memory("v2", 2), "a")
    shop_of(group, "b").sell()
    wait_until_sync(lambda: group.replicas["a"].status().paused_index)

    def new_client():
        """It has an hour for each call, of which it would give half to its first endpoint."""
        group.close_clients()
        return proxy(group.client("a", "b"), in_memory("v1", 1), timeout_s=3600)

    assert new_client().prices() == [1]
    assert next(iter(new_client().prices.watch())) == [1]
    redeploy(group, in_memory("v1", 1), "a")
    assert_prices(group, [1], Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_a_snapshot_of_another_program_is_not_loaded(replica_group, program):
    group = replica_group(program("v1", 1), ports=True)
    shop_of(group).sell()
    group.switch(program("v2", 2, convert="100"))
    group.join("d", machines=(program("v1", 1),), wait=False)
    wait_for_problem(group, "d", "Start it with the program 'v2'")
    shop_of(group).sell()
    assert group.is_live("d")
    redeploy(group, program("v2", 2, convert="100"), "d")
    assert_prices(group, [100, 2], Code.LABEL_DIFFERS, Code.NOT_JOINED)


@pytest.mark.slow
def test_a_label_that_is_deployed_without_a_switch_waits_for_one(replica_group, program):
    group = replica_group(program("v1", 1))
    redeploy(group, program("v2", 2), "a")
    redeploy(group, program("v2", 2), "b")
    assert shop_of(group, "c").sell() == 1
    redeploy(group, program("v2", 2), "c")
    wait_for_problem(group, "c", "`raftyard switch --machine`")
    assert not group.replicas["c"].health().ready
    group.replicas["a"].begin_switch("v2")
    shop_of(group).sell()
    assert_prices(group, [1, 2], Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_without_a_saved_state_the_status_asks_for_the_former_program(replica_group):
    group = replica_group(in_memory("v1", 1))
    shop_of(group).sell()
    for replica in group.replicas.values():
        replica.wait_ready()
        replica.save_snapshot()
    shop_of(group).sell()
    redeploy(group, in_memory("v2", 2), crash=True)
    wait_for_problem(group, "a", "Start a with the program 'v1'")
    with pytest.raises(ReadFailed, match="program 'v1'"):
        group.replicas["a"].begin_switch("v2", 1)
    redeploy(group, in_memory("v1", 1), "a")
    group.switch(in_memory("v2", 2))
    assert_prices(group, [1, 1], Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_before_the_first_snapshot_the_status_asks_for_the_founding_program(replica_group):
    group = replica_group(in_memory("v1", 1), size=1)
    shop_of(group).sell()
    redeploy(group, in_memory("v2", 2), crash=True)
    wait_for_problem(group, "a", "Start a with the program 'v1'")
    redeploy(group, in_memory("v1", 1))
    assert_prices(group, [1], Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_a_blocked_leader_asks_for_its_program_if_the_other_member_is_behind_its_log(replica_group):
    group = replica_group(in_memory("v1", 1), snapshot_entries=10)
    shop_of(group).sell()
    group.settle()
    group.stop("c")
    for _ in range(15):
        shop_of(group).sell()
    group.settle()
    for name in "ab":
        group.replicas[name].save_snapshot()
    shop_of(group).sell()
    redeploy(group, in_memory("v2", 2), crash=True)
    wait_blocked(group, "c")
    advice(group, "Start a with the program 'v1'", "a", "b")
    redeploy(group, in_memory("v1", 1), "a")
    group.switch(in_memory("v2", 2))
    assert_prices(group, [1] * 17, Code.LABEL_DIFFERS)


@pytest.mark.slow
def test_the_former_program_saves_the_state_of_begin_also_after_migrate(replica_group, program):
    group = replica_group(program("v1", 1))
    shop_of(group).sell()
    redeploy(group, program("v2", 2), "b", "c")
    shop_of(group, "a").sell()

    async def log_both_steps(node):
        await node.group.coordinator.propose_step(Action.BEGIN, "v2")
        step = SwitchStep(Action.MIGRATE, "v2", node.group.gate.state.value.step_index)
        loop = asyncio.get_running_loop()
        while not node.group.gate.is_blocked:
            await node.group.parts.proposals.propose_all([encode_step(step)], 0.2, loop)

    async def progress(node):
        return node.group.switch_reports.own

    replica = group.replicas["a"]
    wait_until_sync(lambda: replica.status().engine.leader == "a")
    replica._run(log_both_steps)
    group.stop("a")
    redeploy(group, program("v1", 1), "b")
    wait_until_sync(lambda: group.replicas["b"]._run(progress).is_saved)
    redeploy(group, program("v2", 2), "b")
    assert_prices(group, [1, 1], Code.LABEL_DIFFERS)


def with_users(label, *fields):
    User = dataclasses.make_dataclass("User", fields)

    class Users(MethodMachine, label=label):
        users: list[User]

        def __init__(self):
            self.users = []

        @command
        def add(self, user: User | None = None):
            self.users.append(User(*fields))

        @query
        def read(self):
            return [vars(user) for user in self.users]

    return Users


@pytest.mark.slow
def test_after_an_abort_the_former_program_finds_all_its_data(replica_group, tmp_path):
    former = with_users("v1", "name", "email")
    group = replica_group(former)
    group.proxy(former).add()
    group.replicas["a"].begin_switch("v2")
    group.stop("c")
    group.start("c", machines=(with_users("v2", "name"), Counter))
    group.replicas["c"].backup(tmp_path / "backup")
    assert group.replicas["c"].abort_switch() == "v1"
    with pytest.raises(SnapshotFailed, match="saves no state"):
        group.replicas["c"].save_snapshot()
    redeploy(group, former, "c")
    assert group.proxy(former, member="c").read() == [{"name": "name", "email": "email"}]
    assert Code.STATE_DIFFERS not in {problem.code for problem in group.problems()}
    group.restore(tmp_path / "backup", machines=(former,))
    assert group.proxy(former).read() == [{"name": "name", "email": "email"}]


@pytest.mark.slow
def test_a_failed_migration_waits_for_a_corrected_label(replica_group, program):
    group = replica_group(program("v1", 1), trial_timeout_s=0)
    shop_of(group).sell()
    group.replicas["a"].begin_switch("v2")
    redeploy(group, program("v2", 2, convert="mistake"))
    replica = group.replicas["a"]
    wait_until_sync(
        lambda: Code.MIGRATION_FAILED in {text.code for text in replica.status().problems}
    )
    assert replica.report().next_label == "v2"
    with pytest.raises(SwitchRefused, match="corrected program"):
        replica.abort_switch()
    with pytest.raises(SwitchRefused, match="migrations have not finished"):
        replica.begin_switch("v2")
    group.switch(program("v3", 3, convert="100"))
    shop_of(group).sell()
    assert_prices(group, [100, 3], Code.MIGRATION_FAILED)


@pytest.mark.slow
@pytest.mark.parametrize("label", ["v1", "v3", ""])
def test_a_restored_group_takes_the_label_of_its_program(replica_group, program, label, tmp_path):
    group = replica_group(program("v1", 1))
    shop_of(group).sell()
    group.replicas["a"].begin_switch("v2")
    group.replicas["a"].backup(tmp_path / "backup")
    group.restore(tmp_path / "backup", machines=(program(label, 3, convert="100"),))
    shop_of(group).sell()
    assert_prices(group, [100, 3])


def log_with_begin(node, keys_before, keys_after, timeout_s=30):
    """Log calls and a Begin as one entry, past the admission."""
    sell = node.prepare_command(b"Shop " + in_memory("", 0).encode("sell"))
    begin = encode_step(SwitchStep(Action.BEGIN, "v2", node.group.gate.state.value.step_index))
    before = [headers.keyed(key, sell) for key in keys_before]
    after = [headers.keyed(key, sell) for key in keys_after]
    loop = asyncio.get_running_loop()
    return node.group.parts.proposals.propose_all([*before, begin, *after], timeout_s, loop)


def test_a_call_behind_begin_leaves_no_record(replica_group, program):
    group = replica_group(program("v1", 1), size=1)
    shop_of(group).sell()

    async def log_calls(node):
        return await log_with_begin(node, ["early"], ["late"])

    early, _, late = group.replicas["a"]._run(log_calls)
    assert early.result == 1
    assert isinstance(late, ProposalDropped)
    group.switch(program("v2", 2))
    assert with_options(shop_of(group), idempotency_key="early").sell() == 1
    assert with_options(shop_of(group), idempotency_key="late").sell() == 2
    assert_prices(group, [1, 1, 2])


@pytest.mark.slow
def test_a_call_behind_an_unapplied_begin_is_not_reported_as_committed(replica_group):
    group = replica_group(in_memory("v1", 1), size=1)
    shop_of(group).sell()

    async def log_while_busy(node):
        resume = Future()
        node.group.parts.applier.scheduler.add_task(step for step in [resume])
        outcomes = await log_with_begin(node, [], ["renewal"], timeout_s=2)
        assert node.unapplied()
        resume.set_result(None)
        return outcomes[-1]

    renewal = group.replicas["a"]._run(log_while_busy)
    assert isinstance(renewal, OutcomeUnknown)
    assert not renewal.committed


def test_a_switch_is_aborted_if_the_state_cannot_be_saved(replica_group):
    class Leaky(MethodMachine):
        value = None

        @command(atomic=False)
        def set(self, is_storable):
            self.value = None if is_storable else object()

    group = replica_group(Leaky, size=1, checking=False)
    group.proxy(Leaky).set(False)
    with pytest.raises(SwitchRefused, match="aborted: a cannot save its state"):
        group.replicas["a"].begin_switch("v2")
    group.proxy(Leaky).set(True)
    group.stop()
    assert {problem.code for problem in group.problems()} <= {Code.STATE_UNSTORABLE}


def test_a_restarted_member_learns_the_unchanged_progress_of_the_others():
    other = ReportTable("b")
    other.own["switch"] = SwitchProgress("v2")
    restarted = ReportTable("a")
    for table in (other.file_content(), other.message(), other.file_content()):
        restarted.receive(table)
    assert restarted.others["b"]["switch"] == SwitchProgress("v2")


def test_wrong_labels_are_refused(replica_group):
    with pytest.raises(ConfigError, match="printable text"):
        in_memory("v1\n", 1)
    with pytest.raises(ConfigError, match="one label"):
        replica_group({"one": in_memory("v1", 1), "two": in_memory("v2", 1)})
    with pytest.raises(SwitchRefused, match="has the program 'v1' already"):
        replica_group(in_memory("v1", 1), size=1).replicas["a"].begin_switch("v1")


def test_another_engine_ignores_the_label_and_refuses_a_switch(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    shop = replica.replicate(in_memory("v1", 1)())
    with replica:
        assert shop.sell() == 1
        with pytest.raises(Unsupported, match="native engine"):
            replica.begin_switch("v2")
