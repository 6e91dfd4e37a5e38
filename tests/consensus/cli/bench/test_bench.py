"""``raftyard bench`` sends the calls that it reports, and counts their times correctly."""

import json
import math
import os
import pty
import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from consensus import MachineSet, MethodMachine, Refused, SyncClient, command, proxy, query
from consensus.calls.options import CallOptions
from consensus.cli.bench import driver, measurement
from consensus.cli.bench.placeholders import expand
from consensus.cli.bench.workload import Workload, find_method
from consensus.launcher.cluster import Cluster, Program
from consensus.machines.signatures.arguments import standard_annotation, type_text

ROOT = Path(__file__).parents[4]
BENCH = [sys.executable, "-m", "consensus.cli", "bench", "--clients=2", "--timeout=60"]


class Clock:
    """A clock that advances by the next duration in each call."""

    def __init__(self, durations):
        self.now = 0
        self.durations = iter(durations)

    def monotonic(self):
        return self.now

    process_time = monotonic

    def sleep(self, seconds):
        self.now += seconds

    def call(self):
        self.now += next(self.durations)


@pytest.mark.parametrize(
    ("schedule", "durations", "latencies", "in_period", "unsent"),
    [
        pytest.param((0, 2, 5), [1, 2, 1, 16], [1, 2, 16], 2, 0, id="warm-up and late answer"),
        pytest.param((0, 0, 40, 10), [25, 1, 1, 1], [1, 7, 16, 25], 4, 0, id="pause at a rate"),
        pytest.param((0, 0, 40, 10), [30, 30], [30, 30, 40, 50], 1, 2, id="rate too high"),
        pytest.param((0, 0, 40, 10), [1, 35], [1, 15, 25, 35], 1, 2, id="pause at the end"),
    ],
)
def test_latency_counts_from_the_planned_time(
    monkeypatch, schedule, durations, latencies, in_period, unsent
):
    clock = Clock(durations)
    monkeypatch.setattr(driver, "time", clock)
    calls = driver.merge([driver.repeat(clock.call, driver.LoadPlan(*schedule))])
    assert sorted(calls.latencies_s.elements()) == latencies
    assert (calls.total, calls.in_period, calls.unsent) == (len(durations), in_period, unsent)
    assert calls.percentile_ms(50) == 1000 * latencies[(len(latencies) - 1) // 2]
    assert calls.percentile_ms(100) == 1000 * latencies[-1]


@pytest.mark.parametrize("rate", [10, 49, 100_000])
@pytest.mark.parametrize("begin_s", [0.1, 15000.05, 16383.9])
def test_each_planned_call_is_counted_once(monkeypatch, rate, begin_s):
    clock = Clock([0, 0, 5])
    clock.now = begin_s - 0.05
    monkeypatch.setattr(driver, "time", clock)
    calls = driver.repeat(clock.call, driver.LoadPlan(begin_s, 0, begin_s + 3, 1 / rate))
    assert calls.total + calls.unsent == calls.latencies_s.total() == 3 * rate


@pytest.mark.parametrize(
    ("interval_s", "durations", "expected"),
    [(0, [10, 10, 10], (3, 2, 0)), (500, [1], (1, 1, 0)), (10, [1, 50], (2, 1, 1))],
)
def test_calls_count_until_an_early_end(monkeypatch, interval_s, durations, expected):
    clock = Clock(durations)
    monkeypatch.setattr(driver, "time", clock)
    schedule = driver.LoadPlan(0, 0, 1000, interval_s)
    calls = driver.repeat(clock.call, schedule, (), lambda: 25 if clock.now >= 25 else math.inf)
    assert (calls.total, calls.in_period, calls.unsent) == expected
    assert clock.now < 100


def test_placeholders_are_replaced_and_other_braces_stay():
    expanded = expand('{"n": [{n}, {client}, {random:1}]} {name} {text:5}', client=2, number=7)
    assert re.fullmatch(r'{"n": \[7, 2, 0\]} {name} [A-Z][a-z]{4}', expanded)


def test_only_standard_annotations_are_read_from_their_text():
    for annotation in UUID | None, tuple[Decimal, ...], Sequence[Any] | Mapping[str, Any]:
        assert standard_annotation(type_text(annotation)) == annotation
    for text in "list[Order]", "Literal['a']", "exit()", "int[str]", "<other>":
        assert standard_annotation(text) is None


@dataclass
class Order:
    number: int


class Shop(MethodMachine):
    def __init__(self):
        self.calls = []

    @command(atomic=False)  # it also records the calls that it refuses
    def pay(self, number: int, price: Decimal, key: UUID):
        self.calls.append((number, price, key))
        if number % 2:
            raise Refused("odd")

    @command
    def place(self, order: Order):
        self.calls.append(order)

    @command
    def take(self):
        calls = self.calls
        self.calls = []
        return calls

    @query
    def count(self):
        return len(self.calls)


def machines():
    return MachineSet(Shop=Shop())


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    program = Program.serve(f"{__name__}:machines", ROOT)
    with Cluster(program, tmp_path_factory.mktemp("bench"), size=1) as cluster:
        yield cluster.endpoints[0]


@pytest.fixture
def shop(endpoint):
    with SyncClient([endpoint]) as client:
        yield proxy(client, Shop, timeout_s=60)


def bench(line, stdin=subprocess.DEVNULL):
    words = [*BENCH, "--warmup=0", "--duration=0.3", *line.split()]
    return subprocess.run(words, stdin=stdin, capture_output=True, text=True, timeout=290)


@pytest.mark.slow
def test_the_group_receives_the_reported_calls_with_converted_arguments(endpoint, shop):
    done = bench(f"--endpoints={endpoint} --yes --json pay number={{n}} price=0.10 key={{uuid}}")
    summary = json.loads(done.stdout)
    numbers, prices, keys = zip(*shop.take(), strict=True)
    assert summary["sent"] == len(numbers) == len({*numbers}) == len({key.int for key in keys})
    assert {*map(repr, prices)} == {"Decimal('0.10')"}
    refused = sum(number % 2 for number in numbers)
    assert summary["failures"] == [{"error": "Refused", "count": refused, "message": "odd"}]
    assert (done.returncode, summary["protocol"]) == (1, "frames")


@pytest.mark.slow
@pytest.mark.parametrize(("answer", "orders"), [(b"y\n", [Order(0)]), (b"\n", [])])
def test_a_terminal_is_asked_before_a_command_is_sent(endpoint, shop, answer, orders):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, answer)
    call = 'Shop.place order={"number":{n}}'
    done = bench(f"--endpoints={endpoint} --rate=1 {call}", terminal)
    os.close(keyboard)
    os.close(terminal)
    assert shop.take() == orders
    assert ("use HTTP" in done.stderr) == (done.returncode == 0) == bool(orders)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("pay number=0 price=1 key={uuid}", "Add --yes"),
        ("--yes pay number=0 price=1 key=x", "'key' must be UUID"),
        ("--yes pay number=0", "needs the argument price"),
        ("count --engine=local", "--engine needs --machine"),
        ("--yes buy", "Shop.pay"),
        ("count --machine=statemachines:Counter", "pass it or --endpoints"),
    ],
)
def test_a_refused_command_line_sends_no_call(endpoint, shop, line, message):
    done = bench(f"--endpoints={endpoint} {line}")
    assert message in done.stderr
    assert (done.returncode, done.stderr.count("\n"), shop.take()) == (1, 1, [])


@pytest.mark.slow
def test_likely_mistakes_are_named_before_the_confirmation(endpoint):
    done = bench(f'--endpoints={endpoint} --serializable place order={{"number":"{{rand:5}}"}}')
    expected = "{rand:5} is not replaced.*has no effect.*Add --yes"
    assert re.search(expected, done.stderr, re.DOTALL), done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "code"), [(signal.SIGKILL, -9), (signal.SIGTERM, 143)])
def test_the_clients_of_a_query_end_with_a_killed_command(endpoint, ending, code):
    words = [*BENCH, f"--endpoints={endpoint}", "--rate=5", "--duration=5m", "count"]
    screen, terminal = pty.openpty()
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=terminal) as process:
        os.close(terminal)
        with open(screen) as progress:
            line = progress.readline()
            process.send_signal(ending)
        process.communicate(timeout=60)  # the clients have inherited this pipe
    assert "calls sent, 0 failed" in line
    assert process.returncode == code


@pytest.mark.slow
def test_a_temporary_group_is_measured_and_removed(endpoint, tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTYARD_ENDPOINTS", endpoint)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    done = bench("--machine=statemachines:Counter add amount={random:9}")
    assert re.search(r"p50 [\d.]+ ms.*failed +0 of", done.stdout, re.DOTALL), done.stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["local", "pysyncobj"])
@pytest.mark.new_interpreter
def test_ctrl_c_prints_the_figures_of_a_group_with_another_engine(engine):
    words = [*BENCH, "--machine=statemachines:Counter", f"--engine={engine}", "--json"]
    words += ["--warmup=0", "--rate=20", "--duration=5m", "add", "amount=1"]
    screen, terminal = pty.openpty()
    with subprocess.Popen(
        words,
        stdout=subprocess.PIPE,
        stderr=terminal,
        start_new_session=True,
        # A test run in the background of a shell ignores the signal, and so would its children.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    ) as process:
        os.close(terminal)
        with open(screen) as progress:
            next(line for line in progress if "calls sent" in line)
            os.killpg(process.pid, signal.SIGINT)
            summary = json.loads(process.communicate(timeout=90)[0])
    assert (process.returncode, summary["failed"]) == (130, 0)
    assert 0 < summary["seconds"] < 300
    assert summary["latency_ms"]["p50"] > 0


@pytest.mark.slow
def test_ctrl_c_in_the_first_millisecond_keeps_the_figures(endpoint, monkeypatch):
    load = measurement.Load(clients=1, warmup_s=0, seconds=300, rate=1)

    def interrupt(progress, end_s):
        clock = Clock([])
        clock.now = end_s - load.seconds + 0.0002
        monkeypatch.setattr(measurement, "time", clock)
        raise KeyboardInterrupt

    monkeypatch.setattr(measurement, "_show_progress", interrupt)
    connect = partial(SyncClient, [endpoint])
    with connect() as client:
        description = find_method(client, "count", 60)
    workload = Workload(description, {}, CallOptions("linearizable", 60))
    try:
        measured, calls = measurement.measure(connect, workload, load)
    except KeyboardInterrupt:
        pytest.fail("the figures were dropped")
    assert (measured.seconds, calls.total, calls.failures) == (0.001, 1, {})


@pytest.mark.slow
def test_the_members_refuse_an_unknown_engine():
    done = bench("--machine=statemachines:Counter --engine=steam add amount=1")
    assert (done.returncode, "steam" in done.stderr) == (1, True)
    assert "Traceback" not in done.stderr
