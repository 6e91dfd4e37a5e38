"""Failing jobs with workers and members of 0.11 and of the present release."""

import contextlib
import itertools
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from consensus import Refused, SyncClient, proxy, with_options
from consensus.cli import main
from consensus.launcher.ports import free_addresses
from statemachines import Queue
from tests.upgrade.jobs_program import QUEUES
from tests.upgrade.releases import PRESENT, RELEASE_0_11, released
from tests.waiting import wait_until_sync

PROGRAM = Path(__file__).with_name("jobs_program.py")
STATES = "delayed", "free"


DIGESTS = """
from consensus.group.descriptions.programs import _describe_machine
from consensus.group.program.recorder import digests_of
from consensus.machines.adapter import adapter_of
print(*digests_of({"Jobs": _describe_machine(adapter_of(Jobs()))}, None).items(), sep="\\n")
"""
LIKELY_NAMES = """
    ack cancel cause claim discard_item error extend fail_item failure get last_failure
    metadata now pop push release retry_failed set time _failure
"""


@pytest.mark.slow
def test_a_subclass_is_the_same_program_in_both_releases(tmp_path):
    """Its fingerprints depend on the names that the inherited commands use."""
    methods = [
        f"    @command\n    def {name}(self): return {number}\n"
        if hasattr(Queue, name)
        else f"    def {name}(self): return {number}\n"
        for number, name in enumerate(LIKELY_NAMES.split())
    ]
    header = "from consensus import command\nfrom statemachines import Queue\nclass Jobs(Queue):\n"
    helpers = [each for each in methods if "@" not in each]
    overrides = [each for each in methods if "@" in each]
    for number, chosen in enumerate([helpers, overrides[:5], overrides[5:]]):
        (program := tmp_path / f"jobs{number}.py").write_text(header + "".join(chosen) + DIGESTS)
        old, new = (
            subprocess.check_output(
                [sys.executable, program], env={**os.environ, "PYTHONPATH": str(release.tree)}
            )
            for release in (released(RELEASE_0_11), PRESENT)
        )
        assert {*old.splitlines()} <= {*new.splitlines()}, chosen  # new aspects do not count


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_workers_of_both_releases_fail_jobs_in_each_step_of_an_upgrade(tmp_path):
    old, addresses, processes = released(RELEASE_0_11), free_addresses(6), {}
    peers, ports = addresses[:3], addresses[3:]

    def start(name, release, *arguments):
        if name in processes:
            processes[name].communicate(timeout=100)
            assert processes[name].returncode == 0
        processes[name] = stack.enter_context(
            subprocess.Popen(
                [sys.executable, PROGRAM, *arguments],
                env={**os.environ, "PYTHONPATH": str(release.tree)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(processes[name].kill)

    def start_member(number, release):
        start(number, release, tmp_path / str(number), peers[number], ports[number], *peers)

    def tell(name, line=""):
        print(line, file=processes[name].stdin, flush=True)
        return json.loads(processes[name].stdout.readline())

    def raftyard(*words):
        result = CliRunner().invoke(main, [*words, "--endpoints", endpoints, "--timeout", "100"])
        assert result.exit_code == 0, result.output
        return result.output

    def listed(jobs):
        return [job for state in STATES for job in jobs.list_items(state)]

    def cause_after(jobs, end_claim):
        """Return the cause that a job has on all members after one delivery."""
        number = jobs.push("x")["id"]
        end_claim()
        wait_until_sync(lambda: listed(jobs), 100)
        job = listed(jobs)[-1]
        assert job["deliveries"] == 1
        raftyard("diff")
        jobs.discard_item(number)
        return (job.get("last_failure") or {}).get("cause")

    def check(is_active):
        for (name, jobs), worker in itertools.product(queues.items(), (old, PRESENT)):
            cause = cause_after(jobs, lambda: tell(worker.name, name))  # noqa: B023
            assert cause == ("ConnectionError" if is_active and worker is PRESENT else None)
        jobs = queues["Queue"]
        assert cause_after(jobs, lambda: jobs.claim("w", 1)) == (
            "claim expired" if is_active else None
        )

        failing = with_options(jobs, metadata={"raftyard-error": "KeyError"})
        delayed, failed = (jobs.push(each)["id"] for each in "ab")
        failing.release(delayed, jobs.claim("w", 600_000)["receipt"], delay_ms=3_600_000)
        jobs.fail_item(failed, jobs.claim("w", 600_000)["receipt"])
        assert "retried 1 job" in raftyard("jobs", "retry", "failed", "--machine", "Queue")
        with contextlib.nullcontext() if is_active else pytest.raises(Refused):
            jobs.retry_failed(delayed)
        raftyard("diff")
        jobs.discard_item(delayed), jobs.discard_item(failed)
        for number in range(3):
            assert not [each for each in tell(number) if "the activation of Raftyard" not in each]

    with contextlib.ExitStack() as stack:
        endpoints = ",".join(ports)
        for number in range(3):
            start_member(number, old)
        for release in old, PRESENT:
            start(release.name, release, endpoints)
        client = stack.enter_context(SyncClient(ports))
        queues = {name: proxy(client, kind, timeout_s=100) for name, kind in QUEUES.items()}
        for number in range(3):
            check(is_active=False)
            start_member(number, PRESENT)
            tell(number)

        def is_active():
            queues["Queue"].tick()
            return client.report(100).active_release != "0.11"

        wait_until_sync(is_active, 100)
        check(is_active=True)
