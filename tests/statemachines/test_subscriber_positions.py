"""Named consumers with other releases of the program, at the present, and moved."""

import sys
from types import ModuleType

import pytest
from click.testing import CliRunner

from consensus import InvalidValue, Refused, SyncClient, proxy
from consensus.calls.streams import SKIP
from consensus.calls.subscriptions import select_event
from consensus.cli.app import main
from consensus.errors import OutcomeUnknown
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import load_result, raise_error
from consensus.machines.router import Router
from consensus.services.deduplication import headers
from consensus.services.deduplication.records import CallRecords
from consensus.services.events.consumers import PREFIX, encode_command
from consensus.services.events.history import EventHistory
from consensus.services.events.kinds import EventJudge, kind_names
from consensus.services.names import logged_name
from consensus.statemachine import run_steps
from consensus.types import Entry
from statemachines import move_subscription, subscribe, subscriptions
from tests.consensus.served import Served
from tests.statemachines.shop import Shop, Sold, drain, numbers
from tests.waiting import wait_until_sync

PROGRAM = """
from dataclasses import dataclass
from consensus import MethodMachine
class Shop(MethodMachine): pass
"""
SOLD = "@dataclass\nclass Sold:\n    number: int\n"
SALE = SOLD.replace("Sold", "Sale")
ABROAD = "@dataclass\nclass Abroad(Sold): pass\n"
OTHER = "@dataclass\nclass Abroad: number: int\n"


@pytest.fixture
def release(monkeypatch):
    def load(source):
        module = ModuleType(f"shop_release_{len(sys.modules)}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(PROGRAM + source, vars(module))
        return module, module.Shop._raftyard_methods.codec

    return load


@pytest.mark.parametrize(
    ("on_member", "event", "in_consumer", "expected"),
    [
        (SOLD + ABROAD, "Abroad", SOLD, "raises"),
        (SOLD + ABROAD, "Abroad", SOLD + ABROAD, "delivers"),
        (SOLD + ABROAD, "Abroad", SOLD + OTHER, "raises"),
        (SOLD + OTHER, "Abroad", SOLD, "skips"),
        (SALE, "Sale", SOLD, "raises"),
        (SALE + "Sold = Sale", "Sale", SOLD, "raises"),
        (SOLD, "Sold", SALE + "Sold = Sale", "delivers"),
        (SOLD + OTHER, "Abroad", SALE + "Sold = Sale", "skips"),
        (SOLD, "Sold", SOLD + "    required: str", "raises"),
    ],
)
def test_a_consumer_skips_only_what_is_certainly_not_its_event(
    release, on_member, event, in_consumer, expected
):
    (member, member_codec), (consumer, codec) = release(on_member), release(in_consumer)
    text = member_codec.dumps(getattr(member, event)(1))
    belongs = EventJudge(member_codec, kind_names(consumer.Sold, codec)).belongs(text)
    try:
        value = select_event(codec, text, consumer.Sold, belongs)
        outcome = "skips" if value is SKIP else "delivers"
    except InvalidValue:
        outcome = "raises"
    assert outcome == expected


def test_an_event_that_nobody_can_judge_stops_a_consumer(release):
    (former, former_codec), (present, codec) = release(SOLD), release(SALE)
    text = former_codec.dumps(former.Sold(1))
    assert EventJudge(codec, kind_names(present.Sale | str, codec)).belongs(text) is None
    with pytest.raises(InvalidValue):
        select_event(codec, text, present.Sale, None)


@pytest.mark.slow
def test_a_consumer_begins_at_the_present_and_is_moved_while_it_runs(replica_group):
    shop = replica_group(Shop, size=1).proxy(Shop)
    assert drain(shop, "first command", start="now") == []
    shop.sell(numbers=[1])
    assert drain(shop, start="now") == []
    shop.sell(numbers=[2, 3, 4])
    received = []
    for sale in subscribe(shop, Sold, name="billing", idle_s=0, start="now"):
        received.append(sale)
        if numbers(received) == [2]:
            move_subscription(shop, "billing", after=sale.position + 2)
        elif numbers(received) == [2, 4]:
            move_subscription(shop, "billing", after="oldest")
    assert numbers(received) == [2, 4, 1, 2, 3, 4]
    shop.sell(numbers=[5])
    position = move_subscription(shop, "billing", after="now")
    assert subscriptions(shop)["billing"]["position"] == position
    assert drain(shop) == []
    with pytest.raises(Refused, match="only the positions"):
        move_subscription(shop, "billing", after=10**15)
    with pytest.raises(Refused, match="no consumer 'biling'"):
        move_subscription(shop, "biling", after="now")


def consumer_entry(index, method, machine, **arguments):
    command = encode_command(method, machine, "billing", **arguments)
    return Entry(1, index, 0, command.removeprefix(PREFIX))


def test_a_move_gives_no_other_process_the_events_before_the_claim_ends():
    history = EventHistory()
    history.apply(consumer_entry(1, "claim", "Shop", owner="a", ttl_ms=1000))
    history.apply(consumer_entry(2, "move", "Shop", position=7))
    assert history.apply(consumer_entry(3, "advance", "Shop", owner="a", position=99)) is None
    assert history.apply(consumer_entry(4, "claim", "Shop", owner="b", ttl_ms=1000)) is None
    history.apply(consumer_entry(5, "release", "Shop", owner="a"))
    assert history.apply(consumer_entry(6, "claim", "Shop", owner="b", ttl_ms=1000)) == 7


def test_consumers_events_and_records_follow_a_machine_into_a_set():
    history, records = EventHistory(), CallRecords()
    history.apply(consumer_entry(1, "claim", "Shop", owner="a", ttl_ms=1000))
    history.add("Shop", 2, ["1", "2"])
    header, call = headers.keyed("order", b""), Shop.encode("sell", numbers=[1, 2])
    records.admit(header, 2, 0, "Shop", call)

    router = Router()
    router.adapters["shop"], router.unnamed = adapter_of(Shop()), "shop"
    new_history, new_records = EventHistory(router), CallRecords(router)
    run_steps(new_history.load_steps(history.snapshot().chunks()))
    run_steps(new_records.load_steps(records.snapshot().chunks()))
    new_history.apply(consumer_entry(3, "advance", "Shop", owner="a", position=20_000))
    assert list(new_history.unhandled()) == [("shop", ["billing"], (20_001, "2"))]
    assert new_records.admit(header, 4, 0, "shop", call) == 2
    assert "an earlier call" in str(new_records.admit(header, 5, 0, "jobs", call))
    assert logged_name(router, [{"shop"}, {"Shop"}], "shop") == "Shop"
    assert logged_name(router, [{"shop"}, {"shop"}], "shop") == "shop"


@pytest.mark.parametrize("changed", [SALE, SOLD + "    required: str"])
def test_a_kept_result_that_does_not_decode_is_an_error_of_its_call(release, changed):
    (former, former_codec), (_, codec) = release(SOLD), release(changed)
    result = load_result(former_codec.dumps(former.Sold(1)), codec)
    with pytest.raises(OutcomeUnknown, match="was applied before"):
        raise_error(result)


@pytest.mark.slow
def test_an_operator_lists_moves_and_removes_a_consumer(tmp_path):
    def run(*arguments):
        words = ["consumers"] if arguments[0] == "list" else ["consumer", arguments[0]]
        done = CliRunner().invoke(main, [*words, *arguments[1:], "--endpoints", endpoint])
        return done.exit_code, done.output

    with Served(tmp_path, size=1, machine="tests.statemachines.shop:Shop") as served:
        (endpoint,) = served.endpoints
        wait_until_sync(lambda: run("list")[0] == 0, 60)
        with SyncClient([endpoint]) as client:
            shop = proxy(client, Shop)
            shop.sell(numbers=[1, 2])
            first, _ = drain(shop)
            assert "billing" in run("list")[1]
            assert run("move", "billing", "--after", str(first.position))[0] == 0
            assert numbers(drain(shop)) == [2]
        assert run("move", "billing", "--after", "soon")[0] == 2
        assert "no consumer 'biling'" in run("move", "biling", "--after", "now")[1]
        assert [run("remove", "billing")[0] for _ in range(2)] == [0, 1]
