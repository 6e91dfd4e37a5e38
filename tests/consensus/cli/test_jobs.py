"""``raftyard jobs``."""

import asyncio
import re

import pytest
from click.testing import CliRunner

from consensus.cli import main
from consensus.client.queues import PAGE_JOBS, RemoteQueue
from consensus.errors import OutcomeUnknown
from statemachines import Counter, Queue
from tests.statemachines.failed_jobs import add_failures

pytestmark = pytest.mark.slow


class Mails(Queue):
    pass


def raftyard(group, *arguments, exit_code=0):
    endpoints = ",".join(map(group.client_address, group.names))
    words = ["jobs", *map(str, arguments), "--endpoints", endpoints, "--timeout", "60"]
    result = CliRunner().invoke(main, words)
    assert result.exit_code == exit_code and "Traceback" not in result.output, result.output
    return result.output


@pytest.fixture
def group(replica_group):
    return replica_group(Queue, size=1, ports=True, checking=False, timeout_s=60)


def test_an_operator_counts_retries_and_discards_jobs(group):
    jobs = group.proxy(Queue)
    assert "no job has a recorded failure" in raftyard(group, "failures")
    jobs.push("fatal"), jobs.claim("w", 1000, deliveries_max=1)
    add_failures(jobs, 2)  # as by a worker of 0.11
    add_failures(jobs, PAGE_JOBS, "KeyError")
    add_failures(jobs, 2, "OSError", deliveries_max=0)
    add_failures(jobs, 1, deliveries_max=0)
    jobs.push("scheduled", delay_ms=3_600_000)
    group.advance(180)
    assert [" ".join(line.split()) for line in raftyard(group, "failures").splitlines()[1:]] == [
        "delayed OSError 2 3 min ago 104, 105",
        "failed KeyError 100 3 min ago 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, ...",
        "failed not recorded 2 - 2, 3",
        "failed claim expired 1 3 min ago 1",
    ]
    assert "retried 2 jobs" in raftyard(group, "retry", "delayed")
    assert [each["deliveries"] for each in jobs.list_items("free")] == [1, 1]
    assert "retried 0 jobs" in raftyard(group, "retry", "delayed")
    assert re.search(r"free +OSError +2 ", raftyard(group, "failures"))
    assert "not among" in raftyard(group, "retry", "delayed", "--id", 107, exit_code=1)
    assert "retried 2 jobs" in raftyard(group, "retry", "failed", "--id", 2, "--id", 103)
    unknown = "discard", "failed", "--cause", "not recorded", "--yes"
    assert "discarded 1 job" in raftyard(group, *unknown)
    output = raftyard(group, "retry", "failed")
    assert "retried 99 jobs\nskipped 1 job with an expired claim: 1." in output
    assert "--yes" in raftyard(group, "discard", "failed", exit_code=1)
    assert "retried 1 job" in raftyard(group, "retry", "failed", "--cause", "claim expired")
    jobs.fail_item(1, jobs.claim("w", 1000)["receipt"])
    assert "discarded 1 job" in raftyard(group, "discard", "failed", "--yes")
    assert jobs.size().items() >= {"free": 103, "delayed": 2}.items()


def test_a_retry_is_sent_in_parts_and_can_be_interrupted_and_repeated(group, monkeypatch):
    add_failures(jobs := group.proxy(Queue), 250, "KeyError")
    change, sent = RemoteQueue.change, []

    async def change_and_interfere(queue, command, state, ids):
        sent.append(ids)
        results = await change(queue, command, state, ids)
        if len(sent) == 1:  # one job fails again, and somebody else discards another
            await jobs.fail_item.aio(1, (await jobs.claim.aio("w", 1000))["receipt"])
            await jobs.discard_failed.aio(101)
        return results

    def interrupt(bar, steps):
        if len(sent) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(RemoteQueue, "change", change_and_interfere)
    monkeypatch.setattr("click._termui_impl.ProgressBar.update", interrupt)
    assert "at least 199 of 250 jobs. Repeat" in raftyard(group, "retry", "failed", exit_code=1)
    assert sent == [[*range(1, 101)], [*range(101, 201)]]
    assert "retried 51 jobs" in raftyard(group, "retry", "failed")
    assert jobs.size()["free"] == 249


def test_a_mistyped_cause_is_an_error_and_changes_nothing(group):
    add_failures(jobs := group.proxy(Queue), 2, "KeyError")
    for words in ("retry", "failed"), ("discard", "failed", "--yes", "--cause", "KeyError"):
        output = raftyard(group, *words, "--cause", "KeyEror", exit_code=1)
        assert 'has the cause "KeyEror". Their causes are: KeyError' in output
    assert jobs.size()["failed"] == 2


def test_the_applied_commands_of_a_failed_batch_are_counted(group, monkeypatch):
    add_failures(group.proxy(Queue), 5, "KeyError")

    def lose_last_result(result):
        if result["id"] == 5:
            raise OutcomeUnknown("the result was lost")

    monkeypatch.setattr("consensus.client.queues.raise_failure", lose_last_result)
    assert "retried at least 4 of 5 jobs" in raftyard(group, "retry", "failed", exit_code=3)


def test_a_job_that_keeps_killing_its_worker_is_named_before_it_fails_for_good(group):
    (jobs := group.proxy(Queue)).push("fatal"), jobs.claim("w", 1000)
    group.advance(1)
    assert re.search(r"free +claim expired +1 ", raftyard(group, "failures"))
    jobs.claim("w", 1000)
    assert re.search(r"claimed +claim expired +1 ", raftyard(group, "failures"))


def test_running_a_retry_now_does_not_revive_a_job_that_has_failed_since(group, monkeypatch):
    add_failures(jobs := group.proxy(Queue), 1, "KeyError", deliveries_max=0)
    change = RemoteQueue.change

    async def fail_and_change(*arguments):
        await jobs.retry_failed.aio(1)
        await jobs.fail_item.aio(1, (await jobs.claim.aio("w", 1000))["receipt"])
        return await change(*arguments)

    monkeypatch.setattr(RemoteQueue, "change", fail_and_change)
    assert "retried 0 jobs; 1 had left" in raftyard(group, "retry", "delayed")
    assert jobs.size()["failed"] == 1


def test_a_retry_survives_the_loss_of_the_leader(replica_group, monkeypatch):
    group = replica_group(Queue, ports=True, checking=False, timeout_s=60)
    add_failures(group.proxy(Queue), 250, "KeyError")
    change = RemoteQueue.change

    async def change_and_crash(queue, command, state, ids):
        changing = asyncio.create_task(change(queue, command, state, ids))
        if ids[0] == 101:
            await asyncio.to_thread(lambda: group.stop(group.leader(), crash=True))
        return await changing

    monkeypatch.setattr(RemoteQueue, "change", change_and_crash)
    assert "retried 250 jobs\n" in raftyard(group, "retry", "failed")


def test_the_queue_must_be_named_if_there_are_several(replica_group):
    group = replica_group(Queue, Mails, Counter, size=1, ports=True)
    add_failures(group.proxy(Mails), 1)
    for words in (), ("--machine", "Counter"):
        assert "Mails" in raftyard(group, "retry", "failed", *words, exit_code=1)
    assert "retried 0 jobs" in raftyard(group, "retry", "failed", "--machine", "Queue")
    assert "retried 1 job" in raftyard(group, "retry", "failed", "--machine", "Mails")
    without = replica_group(Counter, size=1, ports=True)
    assert "no queues" in raftyard(without, "failures", exit_code=1)
