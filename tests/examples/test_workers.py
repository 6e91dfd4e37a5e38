"""The job workers on three processes."""

import contextlib
import os
import re
import subprocess
import sys

import pytest

from consensus import SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Queue
from tests.examples.running import ROOT
from tests.waiting import wait_until_sync


def test_the_example_is_short():
    assert len((ROOT / "examples/workers.py").read_text().splitlines()) <= 45


@pytest.mark.slow
def test_jobs_and_the_report_survive_a_bad_job_and_the_loss_of_a_worker(tmp_path):
    endpoint, *addresses = free_addresses(4)
    workers = {}

    def printed(pattern, names=addresses):
        return re.findall(pattern, "".join((tmp_path / name).read_text() for name in names))

    def bill(amounts):
        lines = (f"customer{amount % 2} {amount}" for amount in amounts)
        print(*lines, sep="\n", file=next(iter(workers.values())).stdin, flush=True)
        wait_until_sync(lambda: {*amounts} <= {*map(int, printed(r"(\d+) with"))}, 60)

    with contextlib.ExitStack() as running:
        for own in addresses:
            port = {} if workers else {"CLIENT_ADDRESS": endpoint}
            workers[own] = subprocess.Popen(
                [sys.executable, "-m", "examples.workers", own, *addresses],
                cwd=tmp_path,
                env={**os.environ, "PYTHONPATH": str(ROOT), **port},
                stdin=subprocess.PIPE,
                stdout=running.enter_context((tmp_path / own).open("w")),
                stderr=running.enter_context((tmp_path / "log").open("a")),
                text=True,
            )
            running.enter_context(workers[own])
            running.callback(workers[own].kill)
        print("a-customer-without-amount", file=workers[addresses[0]].stdin, flush=True)
        bill(range(20))
        wait_until_sync(lambda: printed("(?s)a job has failed.*id=1 .*ValueError", ["log"]), 60)
        assert not printed("without-amount", ["log"])
        with SyncClient(endpoint) as client:
            jobs = proxy(client, Queue, timeout_s=60)
            wait_until_sync(lambda: client.report(60).jobs["Queue"]["delayed"] == 1, 60)
            assert jobs.discard_item(1)["state"]
            wait_until_sync(lambda: not jobs.size()["bytes"], 60)
        assert [worker.poll() for worker in workers.values()] == [None] * 3
        assert len(printed("billed")) == 20
        wait_until_sync(lambda: printed("report"), 60)
        (reporter,) = (name for name in addresses if printed("report", [name]))
        workers.pop(reporter).kill()
        bill(range(20, 40))
        wait_until_sync(lambda: printed("report", workers), 60)
        assert len({*printed(r"report (\d+)")}) == 2
        leaving = workers.popitem()[1]
        leaving.communicate(timeout=60)
        assert leaving.returncode == 0
