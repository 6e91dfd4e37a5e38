"""Row migrations on real members: in a rollout, a switch, a replay, a restore and a check."""

import contextlib
import pickle
import re
import sys
import threading
import uuid
from dataclasses import dataclass, field
from functools import partial

import pytest

from consensus import (
    IncompatibleProgram,
    MethodMachine,
    Table,
    check_release,
    command,
    context,
    migration,
    query,
)
from consensus.backup.replay import Replay
from consensus.cli.deploy import checker
from consensus.hosting.deployment.compatibility import check_against
from consensus.machines.outcomes import tracebacks
from consensus.problems import Code
from consensus.runtime.progress import WorkProgress
from tests.consensus.deployment.rollout.groups import roll, wait_for_label, wait_for_preparation
from tests.consensus.deployment.switch.groups import WAIT_S, advice, in_node, redeploy

pytestmark = pytest.mark.slow

RARE = "private key"
KEYS = ["ada", "bob", "eve", RARE]
SEEN = []


@dataclass
class Order:
    price: int
    notes: list = field(default_factory=list)


@dataclass
class Refund:
    price: int


def in_cents(key, order):
    shared = [key]
    return order if key == "eve" else Order(100 * order.price, [shared, shared])


def shop(convert=None, label="v2", **options):
    options |= {"label": label, "version": 2} if convert else {"label": "v1"}

    class Shop(MethodMachine, **{"auto_switch": True} | options):
        orders: Table[str, Order]

        def __init__(self):
            self.orders = self.alias = Table(indexes=["price"])

        if convert:

            @staticmethod
            @migration(2, rows="orders")
            def convert_order(key, order):
                return convert(key, order)

        @command
        def put(self, key, price):
            self.orders[key] = Order(price)
            context.schedule(self.delete, key, after=10**6, key=key)

        @command
        def delete(self, key):
            del self.orders[key]

        @query
        def prices(self):
            return {key: order.price for key, order in self.alias.order_by("price").items()}

    return Shop


def with_loop():
    class Shop(shop(), label="v2", version=2):
        @migration(2)
        def convert_orders(self):
            for key, order in self.orders.items():
                self.orders[key] = in_cents(key, order)

    return Shop


def filled(replica_group, **options):
    group = replica_group(shop(), **options)
    for price, key in enumerate(KEYS, 1):
        calls(group).put(key, price)
    group.settle()
    return group


def calls(group, member=""):
    return group.proxy(shop(), member=member)


def stored_bytes(machine):
    return b"".join(machine.snapshot().chunks())


def bytes_on(group, name):
    calls(group, name).prices()
    return in_node(
        group, name, lambda node: stored_bytes(node.group.router.adapters["Shop"].machine)
    )


def codes(group):
    return {problem.code for problem in group.problems()}


@pytest.mark.parametrize("checking", [False, True], ids=["production", "checking mode"])
def test_every_route_gives_the_bytes_of_the_loop(replica_group, tmp_path, checking):
    group, backup = filled(replica_group, size=1, checking=checking), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    roll(group, with_loop())
    expected = bytes_on(group, "a")
    assert b"400" in expected

    group.restore(backup, size=1, machines=[shop(in_cents)])
    assert bytes_on(group, *group.names) == expected
    for deploy in (
        lambda: roll(group, shop(in_cents)),
        lambda: group.switch(shop(in_cents, auto_switch=False)),
    ):
        group.restore(backup, size=1, machines=[shop()])
        deploy()
        assert bytes_on(group, *group.names) == expected

    group = filled(replica_group, size=1, checking=checking)
    group.restart(machines=[shop(in_cents, label="v1")])
    assert bytes_on(group, "a") == expected
    group.stop()
    machine = shop(in_cents, label="v1")()
    with Replay(machine, group.directory / "a", index=1) as replay:
        replay.run_to(replay.last_index)
        assert stored_bytes(machine) == expected


def test_the_pause_converts_only_the_rows_that_have_changed(replica_group):
    def counting(key, order):
        converted.append(key)
        return in_cents(key, order)

    converted = []
    group = filled(replica_group, checking=False)
    roll(group, shop(counting), "a")
    assert converted == 2 * KEYS
    converted.clear()
    calls(group, "c").put("bob", 7)
    calls(group, "c").put("zoe", 5)
    calls(group, "c").delete("ada")
    calls(group, "b").prices()
    roll(group, shop(counting), "b")
    for name in "ab":
        prices = calls(group, name).prices()
        assert list(prices.items()) == [("eve", 3), (RARE, 400), ("zoe", 500), ("bob", 700)]
        (step,) = in_node(
            group, name, lambda node: node.group.router.versions["Shop"]._migrations[2]
        )
        assert step._prepared is None
    on_b = ["bob", "eve", RARE, "zoe"]
    assert sorted(converted) == sorted(2 * [*on_b, "bob", "zoe"])
    assert bytes_on(group, "a") == bytes_on(group, "b")


def raises(key, order):
    return {}[key] if key == RARE else order


def returns_none(key, order):
    return None if key == RARE else order


def is_random(key, order):
    return Order(1, [uuid.uuid4()]) if key == RARE else order


def is_unstorable(key, order):
    return Order(1, [{key: object()}])


def uses_context(key, order):
    return Order(1, [context.now()])


def changes_variable(key, order):
    SEEN.append(key)
    return order


@pytest.mark.parametrize(
    ("convert", "in_rollout", "in_check"),
    [
        (raises, "failed with KeyError at .*test_row_migrations", None),
        (returns_none, "None instead of a row", None),
        (is_unstorable, "a row that cannot be stored", None),
        (uses_context, "RuntimeError", None),
        (is_random, "two different results", "another value to .*Shop.orders"),
        (changes_variable, "changes .*SEEN", "Shop.orders changes .*SEEN"),
    ],
)
def test_a_bad_function_changes_no_data(
    replica_group, tmp_path, caplog, convert, in_rollout, in_check
):
    group, backup = filled(replica_group, size=1), tmp_path / "backup"
    before = bytes_on(group, "a")
    group.replicas["a"].backup(backup)
    if in_check:
        (blocker,) = check_against(shop(convert)(), backup, (), WorkProgress()).blockers()
        assert re.search(in_check, blocker)
    else:
        with pytest.raises(IncompatibleProgram, match=f"Shop.orders.*{in_rollout}") as raised:
            check_release(shop(convert)(), backup)
        assert RARE not in str(raised.value) + repr(raised.value)
        assert raised.value.row_key == (RARE if convert in (raises, returns_none) else KEYS[0])
    redeploy(group, shop(convert))
    problem = advice(group, f"was not deployed.*Shop.orders.*{in_rollout}").string
    assert "Shop.orders" in caplog.text and RARE not in problem + caplog.text
    assert codes(group) == {Code.ROLLOUT_FAILED}
    roll(group, shop())
    assert bytes_on(group, "a") == before
    SEEN.clear()


def test_only_a_terminal_shows_the_key_of_a_failed_row(
    replica_group, tmp_path, monkeypatch, capsys, caplog
):
    filled(replica_group, size=1).replicas["a"].backup(backup := tmp_path / "backup")
    monkeypatch.setattr(tracebacks, "FAILURE_LISTENERS", [checker._print_message])
    for convert, key in (returns_none, RARE), (is_unstorable, KEYS[0]):
        for is_terminal in True, False:
            monkeypatch.setattr(sys.stderr, "isatty", partial(bool, is_terminal))
            with pytest.raises(IncompatibleProgram) as raised:
                check_release(shop(convert)(), backup)
            shown = repr(key) if is_terminal else "only a terminal shows it"
            assert f"key of the row: {shown}\n" in capsys.readouterr().err
            assert pickle.loads(pickle.dumps(raised.value)).row_key == key
    assert RARE not in caplog.text


def returns_field(key, order):
    return order.notes if key == RARE else order


@pytest.mark.parametrize("has_general", [False, True])
def test_rows_of_another_class_stop_a_rollout(replica_group, tmp_path, has_general):
    def release(convert):
        class Shop(shop(convert), version=3):
            if has_general:

                @migration(3)
                def count_orders(self):
                    self.count = len(self.orders)

        return Shop

    group, backup = filled(replica_group, size=1), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    (finding,) = check_release(release(returns_field)(), backup)
    assert (finding.severity, finding.code) == ("blocker", "wrong-row-type")
    assert "Shop.orders declares rows of type Order" in finding and "1 of type list" in finding
    redeploy(group, release(returns_field))
    advice(group, "was not deployed.*1 of type list. Correct the migration")
    assert codes(group) == {Code.ROLLOUT_FAILED}
    roll(group, release(in_cents))
    assert calls(group).prices()[RARE] == 400
    group.problems()


def test_a_manual_switch_applies_rows_of_another_class(replica_group):
    group = filled(replica_group, size=1)
    group.switch(shop(lambda key, order: Refund(0), auto_switch=False))
    assert bytes_on(group, "a").count(b"class Refund") == len(KEYS)


def test_a_corrected_row_passes_after_the_member_has_caught_up(replica_group):
    group = filled(replica_group)
    redeploy(group, shop(raises), "a")
    advice(group, "catch up with the previous release before you retry", "a")
    calls(group, "c").delete(RARE)
    roll(group, shop(), "a")
    assert RARE not in calls(group, "a").prices()
    roll(group, shop(raises))
    wait_for_label(group, "c", "v2")
    assert codes(group) == {Code.ROLLOUT_FAILED}


def assert_aborted(group, cause):
    advice(group, f"was not deployed.*{cause}", "a")
    wait_for_label(group, "c", "v1")
    calls(group, "c").put("zoe", 9)
    assert calls(group, "c").prices()["ada"] == 1
    assert Code.STATE_DIFFERS not in codes(group)


def test_a_row_that_arrives_after_the_preparations_is_converted_twice(replica_group):
    def convert(key, order):
        has_begun.set()
        assert may_continue.wait(WAIT_S)
        return is_random(key, order)

    has_begun, may_continue = threading.Event(), threading.Event()
    group = filled(replica_group)
    calls(group).delete(RARE)
    group.settle()
    roll(group, shop(is_random), "a")
    redeploy(group, shop(convert), "b")
    assert has_begun.wait(WAIT_S)
    calls(group, "c").put(RARE, 4)
    may_continue.set()
    assert_aborted(group, "two different results")


def with_factor(factor):
    return lambda key, order: Order(order.price * factor)


def test_a_difference_between_hosts_aborts_the_rollout(replica_group):
    group = filled(replica_group)
    roll(group, shop(with_factor(10)), "a")
    redeploy(group, shop(with_factor(100)), "b")
    assert_aborted(group, "Shop.orders in version 2 gives different rows here and on b")


def test_a_difference_stops_a_manual_switch_until_the_member_is_down(replica_group):
    group = filled(replica_group)
    group.replicas["a"].begin_switch("v2")
    group.stop()
    group.start("a", machines=[shop(with_factor(10))], wait=False)
    group.start("b", machines=[shop(with_factor(100))], wait=False)
    for name in "ab":
        advice(group, "the trial has failed.*gives different rows", name)
    group.stop("a", "b")
    group.start("a", "c", machines=[shop(with_factor(10))], wait=False)
    wait_for_label(group, "a", "v2")
    assert calls(group, "a").prices()["ada"] == 10
    assert Code.MIGRATION_FAILED in codes(group)


def test_the_trial_checks_that_the_whole_state_can_be_stored(replica_group):
    class Shop(shop(in_cents)):
        def load_state(self, state):
            super().load_state(state)
            self.extra = object()

    group = filled(replica_group, size=1)
    redeploy(group, Shop)
    advice(group, "its trial has failed.*the state cannot be stored")
    assert Code.ROLLOUT_FAILED in codes(group)


def test_a_function_that_hangs_fails_the_trial(replica_group):
    may_end = threading.Event()
    group = filled(replica_group, size=1, trial_timeout_s=0.2)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(may_end.set)
        redeploy(group, shop(lambda key, order: may_end.wait(WAIT_S)))
        advice(group, "has not ended within 0.2 s")
        wait_for_preparation(group, "a", "failed")
        roll(group, shop())
    assert codes(group) == {Code.ROLLOUT_FAILED}


@pytest.mark.parametrize("has_general", [False, True])
def test_several_versions_run_in_order(replica_group, tmp_path, has_general):
    class Shop(shop(in_cents), version=4):
        if has_general:

            @migration(3)
            def add_order(self):
                self.orders["zoe"] = Order(8)

        @migration(4, rows="alias")
        @staticmethod
        def add_fee(key, order):
            return Order(order.price + 1)

    group, backup = filled(replica_group, size=1), tmp_path / "backup"
    group.replicas["a"].backup(backup)
    notes = " ".join(check_against(Shop(), backup, (), WorkProgress()).notes())
    assert ("the long pause applies" in notes) == has_general != ("only row migrations" in notes)
    roll(group, Shop)
    added = {"zoe": 9} if has_general else {}
    assert calls(group).prices() == {"ada": 101, "bob": 201, "eve": 4, RARE: 401} | added
