"""A member with another label passes the calls of its client port to the leader."""

import asyncio
import collections
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import httpx
import pytest

from consensus import (
    Consistency,
    MethodMachine,
    NotLeader,
    OutcomeUnknown,
    PermissionDenied,
    ProposalDropped,
    ReadFailed,
    Refused,
    SyncClient,
    command,
    context,
    create_credential,
    events,
    observe,
    proxy,
    query,
    with_options,
)
from consensus.engines.native import NativeEngine
from consensus.engines.native.member import RunningMember
from consensus.errors import SwitchUnderWay
from consensus.hosting.ports import forwarded
from consensus.testing import ReplicaGroup
from consensus.transport.peer import PeerConnection
from statemachines import Locks, Queue, hold, subscribe
from tests.waiting import wait_until_sync

WAIT_S = 60
SECRET = "4b1d0c6e9a7f4e3d8c2b5a6f7e8d9c0b"


def program(label, price, auto_switch=False):
    class Till(MethodMachine, label=label, auto_switch=auto_switch):
        def __init__(self):
            self.sales = {}

        @command
        def sell(self, item: str) -> int:
            if not item:
                raise Refused("no item")
            self.sales.setdefault(item, []).append(price)
            context.emit(item)
            return price

        @query
        def prices(self, item: str) -> list[int]:
            return self.sales[item]

        @query
        def counts(self) -> dict[str, int]:
            return {item: len(prices) for item, prices in self.sales.items()}

    return Till


FORMER, NEW = program("one", 1), program("two", 2)
ROLLED_OUT = program("two", 2, auto_switch=True)


def redeploy(group, name, *machines):
    group.restart(name, machines=machines or (NEW, Locks), wait=False)


def runner_of(group, name):
    return group.replicas[name]._host.runner


@contextlib.contextmanager
def mixed(*machines, **options):
    """Yield a group with the former program, in which c has the new one."""
    with ReplicaGroup(FORMER, Locks, ports=True, **options) as group:
        group.proxy(FORMER).sell("first")
        redeploy(group, "c", *machines)
        exchange = runner_of(group, "c").node.group.monitor.exchange
        wait_until_sync(exchange.known.is_set, WAIT_S)
        yield group
        assert "state-differs" not in [problem.code for problem in group.problems()]


@pytest.fixture(scope="module")
def group():
    with mixed() as group:
        yield group


def wait_until_ready(group, name):
    wait_until_sync(lambda: group.replicas[name].health().ready, WAIT_S)


def leader_of(group):
    return group.replicas["a"].status().engine.leader


def till_at(group, name, **options):
    return proxy(group.client(name), FORMER, **{"timeout_s": WAIT_S, **options})


def post(group, name, path, headers=None, **body):
    url = f"http://{group.client_address(name)}{path}"
    body = {"timeout_s": WAIT_S, **body}
    response = httpx.post(url, json=body, headers=headers, timeout=2 * WAIT_S, verify=False)
    return response.status_code, response.json()


def sell(group, name, item, headers=None, **body):
    return post(group, name, "/propose", headers, method="Till.sell", args={"item": item}, **body)


def test_a_client_gets_the_results_and_errors_of_the_groups_program(group):
    till = till_at(group, "c")
    assert till.sell("tea") == 1
    assert till.prices("tea") == [1]
    assert with_options(till, consistency=Consistency.SERIALIZABLE).prices("tea") == [1]
    with pytest.raises(Refused, match="no item"):
        till.sell("")
    with pytest.raises(KeyError):
        till.prices("unknown")
    assert observe(group.client("c")).get(WAIT_S).member == "c"


def test_watches_events_and_recipes_are_forwarded(group, monkeypatch):
    monkeypatch.setattr(forwarded, "POLL_S", 0.05)
    till = till_at(group, "c")
    till.sell("cup")
    with till.prices.watch("cup") as prices, events(till) as sold:
        assert prices.get(WAIT_S) == [1]
        with pytest.raises(TimeoutError):
            prices.get(0.2)
        with hold(proxy(group.client("c"), Locks, timeout_s=WAIT_S), "door", ttl_s=WAIT_S):
            till.sell("cup")
        assert (prices.get(WAIT_S), sold.get(WAIT_S).value) == ([1, 1], "cup")
    assert next(iter(subscribe(till, name="mail", ttl_s=WAIT_S))).value == "first"


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/query", {"method": "Till.prices", "args": {"item": "first"}, "consistancy": 1}),
        ("/query", {"method": "Till.prices", "args": {"item": "unknown"}}),
        ("/query", {"method": "Till.counts", "timeout_s": -1}),
        ("/propose", {"method": "Till.nothing"}),
        ("/methods", {}),
    ],
)
def test_http_has_the_response_of_the_leader(group, path, body):
    assert post(group, "c", path, **body) == post(group, leader_of(group), path, **body)


def test_an_idempotency_key_counts_on_all_members(group):
    for name in "cab":
        assert sell(group, name, "keyed", {"Idempotency-Key": "7"})[1]["result"] == 1
    assert till_at(group, "a").prices("keyed") == [1]


@pytest.fixture
def lose_first_answer(monkeypatch):
    """The leader takes the next forwarded call, and then seems to lose its leadership."""
    ask_leader, lost = NativeEngine.ask_leader, []

    async def ask(engine, request, timeout_s):
        answer = await ask_leader(engine, request, timeout_s)
        if request.startswith(forwarded.PREFIX) and not lost:
            lost.append(request)
            raise NotLeader(None)
        return answer

    monkeypatch.setattr(NativeEngine, "ask_leader", ask)
    yield
    assert lost


@pytest.mark.usefixtures("lose_first_answer")
class TestLostAnswer:
    def test_http_needs_no_key(self, group):
        assert sell(group, "c", "lost")[1]["result"] == 1
        assert till_at(group, "a").prices("lost") == [1]

    def test_http_reports_an_unknown_outcome_without_time_for_a_repetition(self, group):
        status, response = sell(group, "c", "late", timeout_s=0.02)
        assert (status, response["outcome"]) == (504, "unknown")

    def test_a_proxy_repeats_its_command(self, group):
        assert till_at(group, "c").sell("repeated") == 1
        assert till_at(group, "a").prices("repeated") == [1]

    def test_a_command_without_a_header_has_an_unknown_outcome(self, group):
        with pytest.raises(OutcomeUnknown):
            group.client("c").propose(b'{"method":"Till.sell","args":{"item":"raw"}}', WAIT_S)
        assert till_at(group, "a").prices("raw") == [1]


def test_a_leader_that_takes_no_forwarded_calls_has_applied_nothing(group, monkeypatch):
    """The leader has no client port."""
    monkeypatch.setattr(runner_of(group, leader_of(group)), "answers", {})
    with pytest.raises(ProposalDropped, match="two"):
        till_at(group, "c", timeout_s=0.5).sell("refused")
    status, response = sell(group, "c", "refused", timeout_s=0.2)
    assert (status, response["outcome"]) == (503, "dropped")
    assert proxy(group.client("c", "a"), FORMER, timeout_s=WAIT_S).sell("refused") == 1
    assert till_at(group, "a").prices("refused") == [1]


def test_the_members_own_proxies_are_not_forwarded(group):
    own = with_options(group.callers["c"][0], timeout_s=0.1)
    with pytest.raises(ProposalDropped):
        own.sell("own")
    with pytest.raises(ReadFailed):
        own.counts()
    assert "own" not in till_at(group, "a").counts()


@pytest.mark.slow
def test_in_a_rollout_the_own_proxies_wait_for_the_switch_until_their_timeout():
    with mixed(ROLLED_OUT, Locks) as group, ThreadPoolExecutor() as threads:
        wait_until_ready(group, "c")
        (health,) = group.client("c").health().values()
        assert (health.ready, health.serving) == (True, False)
        own = with_options(group.callers["c"][0], timeout_s=0.3)
        with pytest.raises(ProposalDropped, match="prepared for the program 'two'") as raised:
            own.sell("own")
        assert raised.type is SwitchUnderWay
        serializable = with_options(own, consistency=Consistency.SERIALIZABLE)
        for read in own.counts, serializable.counts, own.counts.watch().get:
            with pytest.raises(ReadFailed, match="prepared for the program 'two'"):
                read()

        async def read_together():
            reads = [own.counts.aio() for _ in range(20)]
            return await asyncio.gather(*reads, return_exceptions=True)

        assert all(type(each) is ReadFailed for each in asyncio.run(read_together()))

        group.replicas["a"].begin_switch("two", WAIT_S)
        sale = threads.submit(with_options(own, timeout_s=WAIT_S).sell, "own")
        redeploy(group, "b", ROLLED_OUT, Locks)
        assert sale.result(WAIT_S) == 2


def test_a_new_machine_leaves_the_other_machines_available():
    with mixed(NEW, Locks, Queue) as group:
        till = till_at(group, "c")
        with till.counts.watch() as counts:
            assert counts.get(WAIT_S) == {"first": 1}
        assert (till.sell("cup"), till.prices("cup")) == (1, [1])
        assert next(iter(subscribe(till, name="mail", ttl_s=WAIT_S))).value == "first"
        raw = b'{"method":"Till.sell","args":{"item":"raw"}}'
        assert group.client("c").propose(raw, WAIT_S).result == 1
        one_attempt = mock.patch("consensus.calls.retries.Retry.allows", return_value=False)
        with one_attempt, pytest.raises(ProposalDropped, match="other machines"):
            group.client("c").propose(b"Queue " + Queue.encode("pop"), WAIT_S)


def test_an_answer_above_the_limit_is_requested_once(group, monkeypatch):
    attempts, respond = [], forwarded.ForwardedCalls.respond

    async def pad(calls, call, body):
        attempts.append(call.operation)
        response = await respond(calls, call, body)
        return type(response)(response.body + b" " * 2**20)

    monkeypatch.setattr(forwarded.ForwardedCalls, "respond", pad)
    monkeypatch.setattr("consensus.engines.native.reads.COMMAND_BYTES_LIMIT", 2**20)
    status, response = sell(group, "c", "large")
    assert (status, response["committed"]) == (504, True)
    prices = {"method": "Till.prices", "args": {"item": "large"}}
    status, response = post(group, "c", "/query", **prices)
    assert status == 503 and "Call the leader directly" in response["message"]
    assert attempts == ["/propose", "/query"]
    assert post(group, leader_of(group), "/query", **prices)[1]["result"] == [1]


@pytest.mark.slow
def test_a_credential_keeps_its_right():
    with mixed(secret=SECRET) as group:
        address = group.client_address("c")
        with SyncClient(address, secret=create_credential(SECRET)) as client:
            assert proxy(client, FORMER, timeout_s=WAIT_S).sell("tea") == 1
            with pytest.raises(PermissionDenied):
                client.propose(b'$time {"args":{},"method":"run"}', WAIT_S)
        with SyncClient(address, secret=create_credential(SECRET, "queries")) as client:
            till = proxy(client, FORMER, timeout_s=WAIT_S)
            assert till.prices("tea") == [1]
            with pytest.raises(PermissionDenied):
                till.sell("tea")


@pytest.mark.slow
def test_http_callers_get_no_error_during_changes_of_the_leader_and_a_rollout():
    """Member a keeps the former program, and forwards from Migrate on. Member c forwards before."""
    sold, ended = collections.Counter(), threading.Event()

    def keep_selling(group, name):
        while not ended.is_set():
            status, response = sell(group, name, name)
            assert status == 200, response
            sold[name] += 1
            status, response = post(group, name, "/query", method="Till.counts")
            assert (status, response.get("result", {}).get(name)) == (200, sold[name]), response

    def wait_for_sales():
        before = sold.copy()

        def have_grown():
            for caller in callers:
                assert not caller.done(), caller.result()
            return all(sold[name] > before[name] + 1 for name in "ac")

        wait_until_sync(have_grown, WAIT_S)

    with mixed(ROLLED_OUT, Locks) as group, ThreadPoolExecutor() as threads:
        wait_until_ready(group, "c")
        callers = [threads.submit(keep_selling, group, name) for name in "ac"]
        try:
            for name in "baba":
                wait_for_sales()
                group.replicas["a"].transfer_leadership(name, WAIT_S)
            with till_at(group, "a").counts.watch() as counts:
                redeploy(group, "b", ROLLED_OUT, Locks)
                wait_until_ready(group, "b")
                wait_for_sales()
                assert till_at(group, "a").sell("last") == 2
                while "last" not in counts.get(WAIT_S):
                    pass
        finally:
            ended.set()
        for caller in callers:
            caller.result()
        assert till_at(group, "c").counts() == {"first": 1, "last": 1, **sold}


SEND = PeerConnection.send


def send_without_a_connection(peer, envelope):
    writer, peer.writer = peer.writer, None
    SEND(peer, envelope)
    peer.writer = writer


def close_instead_of_sending(peer, envelope):
    peer.writer.close()


@pytest.mark.slow
@pytest.mark.parametrize("over_http", [False, True])
@pytest.mark.parametrize(
    ("message", "lose"),
    [
        ("request", send_without_a_connection),
        ("request", close_instead_of_sending),
        ("response", close_instead_of_sending),
    ],
)
def test_a_lost_call_is_retried_with_the_same_leader(monkeypatch, message, lose, over_http):
    lost = threading.Event()

    def send(peer, envelope):
        content = envelope.ask.request if message == "request" else envelope.answer.response
        if content.startswith(forwarded.PREFIX) and not lost.is_set():
            lost.set()
            lose(peer, envelope)
        else:
            SEND(peer, envelope)

    with mixed() as group:
        monkeypatch.setattr(PeerConnection, "send", send)
        # As after the replacement of a silent connection, the follower keeps its leader.
        monkeypatch.setattr(RunningMember, "peer_gone", lambda member, peer: None)
        if over_http:
            assert sell(group, "c", "tea")[0] == 200
        else:
            assert till_at(group, "c").sell("tea") == 1
        assert lost.is_set()
        assert till_at(group, "a").prices("tea") == [1]
