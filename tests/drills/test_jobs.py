"""Drills for jobs and events on which the user's function fails."""

import contextlib
import json
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from statemachines import Queue, consume, subscribe, subscriptions
from tests.drills.manual import sections
from tests.drills.shop import SECRET, WAIT_S, adding
from tests.drills.shop import drill as drill

pytestmark = pytest.mark.slow

HANGING_WORKER = """
import sys
from consensus import SyncClient, proxy
from statemachines import Queue, consume
with SyncClient(sys.argv[1], secret=sys.argv[2]) as client:
    consume(proxy(client, Queue), ttl_s=60).run(lambda job: sys.exit(sys.stdin.read()))
"""


@contextlib.contextmanager
def running(recipe, function):
    with ThreadPoolExecutor(1) as pool, contextlib.closing(recipe):
        worker = pool.submit(recipe.run, function)
        yield
    worker.result()


def as_the_manual_says(drill, method, value):
    section = sections()["RECIPES.md#inspect-and-repair-a-queue"]
    command = re.search(rf"`raftyard (\w+ Queue\.{method} \w+=)", section)[1]
    return json.loads(drill.raftyard(*f"{command}{value}".split()))


@pytest.mark.drill("RECIPES.md#inspect-and-repair-a-queue", "RECIPES.md#hung-jobs")
def test_one_job_hangs_and_another_has_failed_for_good(drill, caplog):
    drill.found(drill.release(), other_machines=[Queue])
    jobs, addresses, sent = drill.group.proxy(Queue), {"bob": "b@example.org"}, []

    def shows(counts):
        drill.until(lambda: f"Queue: {counts}" in drill.raftyard("status"))

    for customer in "hangs", "ann", "bob":
        jobs.push(customer)
    command = [sys.executable, "-c", HANGING_WORKER, drill.group.client_address("a"), SECRET]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as worker:
        shows("2 free, 1 claimed, 0 delayed, 0 failed")
        (hung,) = as_the_manual_says(drill, "list_items", "claimed")
        assert (hung["item"], hung["worker"].split(":")[1]) == ("hangs", str(worker.pid))
        as_the_manual_says(drill, "discard_item", hung["id"])
        worker.kill()

    consumer = consume(jobs, ttl_s=WAIT_S, deliveries_max=1)
    with running(consumer, lambda job: sent.append(addresses[job.item])):
        shows("0 free, 0 claimed, 0 delayed, 1 failed")
        (failed,) = as_the_manual_says(drill, "list_items", "failed")
        assert f"failed for good machine='Queue' id={failed['id']}" in caplog.text
        addresses[failed["item"]] = "a@example.org"
        as_the_manual_says(drill, "retry_failed", failed["id"])
        shows("0 free, 0 claimed, 0 delayed, 0 failed")
    assert sent == ["b@example.org", "a@example.org"]
    drill.ends_well()


@pytest.mark.drill("consumer-stuck", "RECIPES.md#skip-an-event")
def test_the_printed_command_skips_only_the_event_that_fails(drill, monkeypatch, caplog):
    emit = '@command\n    def announce(self):\n        for it in 1, "bad", "good": context.emit(it)'
    drill.found(drill.release(adding(emit)))
    drill.shop().announce()  # the consumer ignores its first event
    drill.add()
    sent = []

    def send(event):
        assert event.value != "bad"
        sent.append(event.value)

    with running(subscribe(drill.shop(), str, name="the mailer", ttl_s=WAIT_S), send):
        drill.until(lambda: "attempts=2" in caplog.text)
        position = int(re.search(r"an event has failed .* position=(\d+)", caplog.text)[1])
        with monkeypatch.context() as impatient:
            impatient.setattr("consensus.report.STUCK_CONSUMER_S", 0.1)
            advice = drill.advice("consumer-stuck", "has stopped handling", f"--after {position}`")
        assert f" {position} " in drill.raftyard("consumers", at="a")
        guess = drill.raftyard("consumer", "move", "the mailer", "--after", position - 1, at="a")
        assert f"no event was skipped: the next one is at position {position}" in guess
        skip = shlex.split(re.search("`raftyard (.*?)`", advice.remedy)[1])
        assert "again" not in drill.raftyard(*skip)
        drill.until(lambda: len(sent) == 3)
        assert sent == [drill.acknowledged[0], "good", drill.acknowledged[1]]
        drill.ends_well()

    # The advice is now out of date, and moves the consumer back.
    reached = subscriptions(drill.shop())["the mailer"]["position"]
    drill.until(lambda: f'"position": {reached}' in drill.raftyard("consumers", "--json", at="a"))
    assert re.search(f"receives events again.*`--after {reached}`", drill.raftyard(*skip, at="a"))
