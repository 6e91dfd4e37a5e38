"""Scenarios with the OpenTelemetry SDK, which the arguments name.

They have their own process, because a tracer provider is global and cannot be replaced.
"""

import asyncio
import sys
from collections import Counter

import httpx
import pytest
from fastapi import FastAPI
from opentelemetry import baggage, propagate, trace
from opentelemetry import context as otel_context
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON, ParentBased
from opentelemetry.trace import SpanKind, StatusCode

from consensus import (
    Client,
    CommandFailed,
    LogFilter,
    Refused,
    Replay,
    command,
    proxy,
    with_options,
)
from consensus.testing import ReplicaGroup
from statemachines import SqliteMachine, subscribe
from tests.consensus.calls.desk import Desk
from tests.consensus.client.relays import losing_responses


class Sampler(ParentBased):
    """The default sampler, except that it fails for the spans of ``Desk.announce``."""

    def should_sample(self, parent_context, trace_id, name, *args, **named):
        if name.endswith("Desk.announce"):
            raise OSError
        return super().should_sample(parent_context, trace_id, name, *args, **named)


exporter, provider = InMemorySpanExporter(), TracerProvider(Sampler(ALWAYS_ON))
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("application")


def spans(name):
    return [each for each in exporter.get_finished_spans() if each.name == name]


def own_names():
    own = (s for s in exporter.get_finished_spans() if s.instrumentation_scope.name == "raftyard")
    return Counter(each.name for each in own)


def failover():
    """The response is lost and the leader crashes, so the client retries under a new leader."""

    class CrashAtLoss(list):
        def pop(self, place):
            group.settle()
            group.stop(leader, crash=True)
            return super().pop(place)

    async def request():
        app, lost = FastAPI(), CrashAtLoss([b"$encoded"])

        @app.middleware("http")
        async def instrument(request, call_next):
            with tracer.start_as_current_span("request", propagate.extract(request.headers)):
                return await call_next(request)

        @app.post("/sales/{item}")
        async def sell(item: str):
            return await proxy(client, Desk, timeout_s=90).sell.aio(item)

        async with (
            losing_responses(group.client_address(follower), lost) as relay,
            Client(relay) as client,
            httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://shop") as http,
        ):
            headers = {"traceparent": f"00-{7:032x}-{8:016x}-01", "tracestate": "ot=th:c"}
            assert (await http.post("/sales/tea", headers=headers)).json() == 1
        assert not lost

    with ReplicaGroup(Desk, ports=True) as group:
        leader = group.leader()
        follower = next(name for name in group.names if name != leader)
        asyncio.run(request())
        assert group.leader() != leader
        log = group.client(follower).read_log(LogFilter(command="sell"))
        assert log[0].kind == "call" and {each.kind for each in log[1:]} == {"repeat"}
        group.start(leader)
        group.settle()
        for sale in subscribe(group.proxy(Desk), name="billing"):
            parent = propagate.extract(sale.value)
            with tracer.start_as_current_span("bill", parent, SpanKind.CONSUMER):
                break
    (web,), (call,), (bill,) = spans("request"), spans("Desk.sell"), spans("bill")
    applied = spans("apply Desk.sell")
    assert sorted(each.attributes["raftyard.member"] for each in applied) == ["a", "b", "c"]
    assert {each.attributes["raftyard.index"] for each in applied} == {log[0].index}
    assert {each.context.trace_id for each in (web, call, bill, *applied)} == {7}
    assert {each.parent.span_id for each in (bill, *applied)} == {call.context.span_id}
    assert (call.kind, applied[0].kind) == (SpanKind.CLIENT, SpanKind.SERVER)
    rpc = {"rpc.system": "raftyard", "rpc.system.name": "raftyard", "rpc.method": "Desk.sell"}
    for span in call, *applied:
        assert rpc.items() <= span.attributes.items() and span.context.trace_state["ot"] == "th:c"


def replays():
    with ReplicaGroup(Desk, power_loss=True) as group:
        desk = group.proxy(Desk)
        desk.sign()
        group.settle()
        group.stop("c")
        with tracer.start_as_current_span("request"):
            desk.sign()
        group.settle()
        expected = {"Desk.sign": 1, "apply Desk.sign": 2}
        assert own_names() == expected
        group.lose_power("a", "b")  # they forget that the command is committed
        group.start("a", "b")  # the clock stands still, so only the index shows the replay
        assert desk.signed() == 2 and own_names() == expected
        group.advance(1)
        group.start("c")  # its log lacks the command, so only the time shows that it is old
        assert group.proxy(Desk, member="c").signed() == 2
        group.stop(crash=True)
        with Replay(Desk(), group.directory / "a", rerun_from=1, uncommitted=True) as replay:
            list(replay)
            assert replay.machine.count == 2
        assert own_names() == expected


class Notes(SqliteMachine):
    migrations = ("CREATE TABLE notes (text)",)

    @command
    def add(self, text: str) -> None:
        self.db.execute("INSERT INTO notes VALUES (?)", (text,))


def contents():
    with ReplicaGroup(Desk, Notes, size=1) as group:
        desk = with_options(group.proxy(Desk), metadata={"user": "private"})
        unsampled = propagate.extract(
            {"traceparent": f"00-{7:032x}-{8:016x}-00", "tracestate": "ot=th:c"}
        )
        assert desk.sign() == {"user": "private"}
        with tracer.start_as_current_span("request", unsampled):
            assert desk.sign() == {"user": "private"}
        assert not own_names()
        token = otel_context.attach(baggage.set_baggage("tenant", "private"))
        with tracer.start_as_current_span("request"):
            assert desk.sign("private").keys() == {"user", "traceparent"}
            desk.signed()
            group.proxy(Notes).add("private")
            desk.remind()
            with pytest.raises(Refused):
                desk.fail("private", refuse=True)
            with pytest.raises(CommandFailed):
                desk.fail("private")
        otel_context.detach(token)
        group.advance(61)
    commands = ["Desk.sign", "Notes.add", "Desk.remind", "Desk.fail", "Desk.fail"]
    assert own_names() == Counter(["Desk.signed", *commands, *(f"apply {c}" for c in commands)])
    assert not any("private" in each.to_json() for each in exporter.get_finished_spans())
    for name in "Desk.fail", "apply Desk.fail":
        outcomes = [(s.status.status_code, s.attributes.get("error.type")) for s in spans(name)]
        assert outcomes == [(StatusCode.UNSET, None), (StatusCode.ERROR, "KeyError")], outcomes


def broken_setup():
    class Broken(SpanProcessor):
        def on_start(self, span, parent_context=None):
            if span.name.endswith("Desk.sell"):
                raise OSError

        def on_end(self, span):
            if span.name.endswith("Desk.sign"):
                raise OSError

    provider.add_span_processor(Broken())
    with ReplicaGroup(Desk, size=1) as group, tracer.start_as_current_span("request"):
        desk = group.proxy(Desk)
        desk = with_options(desk, metadata=desk.sign())
        desk.announce()
        assert desk.sell("tea") == 2
        assert with_options(desk, metadata={"tracestate": "=,é,a=1,a=1"}).sign()


def turned_off():
    with ReplicaGroup(Desk, size=1) as group, tracer.start_as_current_span("request"):
        desk, given = group.proxy(Desk), {"traceparent": f"00-{7:032x}-{8:016x}-01"}
        assert desk.sign() == {} and with_options(desk, metadata=given).sign() == given
    assert not own_names()


if __name__ == "__main__":
    for scenario in sys.argv[1:]:
        exporter.clear()
        globals()[scenario]()
