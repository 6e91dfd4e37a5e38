"""An API key expires, so every job fails. One further job kills its worker each time.

The workers are the programs in the manual. The operator uses the alerts and the command line.
"""

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import sys
import time

import pytest

from consensus.testing import ManualClock, ReplicaGroup
from statemachines import Queue
from tests.deploy.scrapes import Scrapes
from tests.drills.manual import sections
from tests.drills.shop import SECRET, WAIT_S
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

JOBS = 2000
EARLIER_DELIVERIES = 11
PRIVATE = "key-0123456789"
IMAGES = """
import asyncio, os, pathlib, sys, time

class Unreadable(Exception): pass
class KeyExpired(Exception): pass

def resize(name):
    if name == "huge":
        os._exit(137)
    if name == "exits":
        sys.exit()
    if name == "unreadable":
        raise Unreadable
    if os.path.exists("expired"):
        raise KeyExpired(pathlib.Path("expired").read_text())
    while name == "slow" and not os.path.exists("answered"):
        pathlib.Path("began").touch()
        time.sleep(0.02)
    with open("done", "a") as done:
        done.write(name + "\\n")

async def resize_async(name):
    if name == "exits":
        sys.exit()
    await asyncio.to_thread(resize, name)
"""


class Worker:
    """A worker program of the manual, in a process."""

    def __init__(self, group, directory, section):
        (code,) = re.findall(r"```python.*?\n(.*?)```", sections()[f"RECIPES.md#{section}"], re.S)
        (directory / "worker.py").write_text(code)
        (directory / "images.py").write_text(IMAGES)
        self._directory = directory
        self._endpoints = ",".join(map(group.client_address, group.names))
        self.start()

    def start(self):
        variables = {"RAFTYARD_ENDPOINTS": self._endpoints, "RAFTYARD_SECRET": SECRET}
        with (self._directory / "log").open("a") as log:
            self.process = subprocess.Popen(
                [sys.executable, "worker.py"],
                cwd=self._directory,
                env=os.environ | variables,
                stderr=log,
            )

    def done(self):
        return (self._directory / "done").read_text().split()

    def log(self):
        return (self._directory / "log").read_text()

    def close(self):
        self.process.kill()
        self.process.wait()


async def push_old_jobs(jobs, names):
    """Skip the first deliveries, whose pauses are short. The next pause is over half an hour."""
    await asyncio.gather(*map(jobs.push.aio, names))
    for _ in range(EARLIER_DELIVERIES):
        claims = await asyncio.gather(*(jobs.claim.aio("earlier", 3_600_000) for _ in names))
        await asyncio.gather(*(jobs.release.aio(it["id"], it["receipt"]) for it in claims))


def as_the_manual_says(drill, command, *more):
    assert f"`raftyard {command}" in sections()["RECIPES.md#recover-from-an-incident"]
    return drill.raftyard(*command.split(), *more)


@pytest.mark.drill("RECIPES.md#recover-from-an-incident", "RECIPES.md#a-worker-with-threads")
def test_an_api_key_expires_and_one_job_kills_its_worker(drill, tmp_path):
    drill.found(drill.release(), other_machines=[Queue], clock=ManualClock())
    group, names = drill.group, [f"image{number}" for number in range(JOBS)]
    jobs, scrapes = group.proxy(Queue), Scrapes(group, tmp_path)
    asyncio.run(push_old_jobs(jobs, [*names[:1000], "huge", *names[1000:]]))
    huge = 1001
    (tmp_path / "expired").write_text(PRIVATE)

    def is_idle():
        if worker.process.poll() is not None:  # as a supervisor does, after the claims have expired
            assert worker.process.returncode == 137
            group.advance(10)
            worker.start()
        owners = {int(job["worker"].split(":")[1]) for job in jobs.list_items("claimed")}
        if owners and worker.process.pid not in owners:  # a dead worker's claim has arrived late
            group.advance(10)
        size = jobs.size()
        return not size["free"] + size["claimed"]

    def wait_for_worker():
        wait_until_sync(lambda: is_idle() or time.sleep(0.1), 4 * WAIT_S)

    with contextlib.closing(worker := Worker(group, tmp_path, "a-worker-with-threads")):
        wait_for_worker()
        for _ in range(20):
            scrapes.add()
            group.advance(60)
        scrapes.assert_fired(("RaftyardQueueStuck", "Queue"), ("RaftyardJobsFailed", "Queue"))

        # The jobs that ran beside the fatal one may have used up their deliveries with it.
        failures = as_the_manual_says(drill, "jobs failures")
        count, ids = re.search(r"failed +claim expired +(\d+) .*ago +(.*)", failures).groups()
        expired = [*map(int, re.findall(r"\d+", ids))]
        assert huge in expired and len(expired) == int(count)
        assert sum(map(int, re.findall(r"KeyExpired +(\d+)", failures))) == JOBS + 1 - len(expired)

        (tmp_path / "expired").unlink()  # the clock stands still from here, so no pause ends
        as_the_manual_says(drill, "jobs retry delayed")
        assert str(huge) in as_the_manual_says(drill, "jobs retry failed")
        first_process = worker.process
        wait_for_worker()
        assert worker.process is first_process
        for number in set(expired) - {huge}:
            as_the_manual_says(drill, "jobs retry failed --id", number)
            wait_for_worker()
        assert sorted(worker.done()) == sorted(names)

        as_the_manual_says(drill, "jobs retry failed --id", huge)
        assert worker.process.wait(WAIT_S) == 137
        as_the_manual_says(drill, "call Queue.discard_item", f"id={huge}")
    assert jobs.size() == {"free": 0, "claimed": 0, "bytes": 0}
    assert "KeyExpired" in worker.log() and PRIVATE not in worker.log() + failures
    assert PRIVATE not in drill.raftyard("log", "--json", at="a")
    drill.ends_well()


@pytest.mark.parametrize("section", ["a-worker-with-threads", "a-worker-with-asyncio"])
def test_a_worker_gives_up_on_a_job_and_finishes_its_last_one_after_sigterm(section, tmp_path):
    options = {"size": 1, "ports": True, "secret": SECRET, "checking": False, "timeout_s": WAIT_S}
    with ReplicaGroup(Queue, **options) as group:
        jobs = group.proxy(Queue)
        for name in "unreadable", "exits", "cat", "slow":
            jobs.push(name)
        with contextlib.closing(worker := Worker(group, tmp_path, section)):
            wait_until_sync((tmp_path / "began").exists, WAIT_S)
            wait_until_sync(lambda: jobs.size()["claimed"] == 1, WAIT_S)
            worker.process.send_signal(signal.SIGTERM)
            (tmp_path / "answered").touch()
            assert worker.process.wait(WAIT_S) == 0
        assert sorted(worker.done()) == ["cat", "slow"]
        assert jobs.failed_items() == [{"id": 1, "item": "unreadable", "deliveries": 1}]
        assert jobs.size()["free"] == jobs.size()["claimed"] == 0
        assert [job["item"] for job in jobs.list_items("delayed")] == ["exits"]
    assert worker.log().count("a job has failed machine") == 1 and "SystemExit" in worker.log()
