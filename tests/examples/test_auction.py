"""The auction on three processes."""

import contextlib
import os
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.examples.running import ROOT
from tests.waiting import wait_until_sync


def test_the_example_is_short():
    assert len((ROOT / "examples/auction.py").read_text().splitlines()) <= 50


@pytest.mark.slow
def test_each_lot_is_charged_once_although_processes_are_killed(tmp_path):
    addresses, processes, expected = free_addresses(3), {}, []

    def start(own):
        processes[own] = subprocess.Popen(
            [sys.executable, "-m", "examples.auction", own, *addresses],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=running.enter_context((tmp_path / f"{own}.out").open("a")),
            text=True,
        )
        running.enter_context(processes[own])
        running.callback(processes[own].kill)

    def kill(own):
        processes[own].kill()
        processes.pop(own).wait()

    def printed(own):
        return (tmp_path / f"{own}.out").read_text()

    def bid(lots):
        own = next(iter(processes))
        for lot in lots:
            print(f"{lot} bob 20", file=processes[own].stdin, flush=True)
            expected.append(f"bob pays 20 for {lot}\n")
        wait_until_sync(lambda: f"bid 20 for {lots[-1]}\n" in printed(own), 60)

    def charges():
        return sorted(path.read_text() for path in tmp_path.glob("*.charge"))

    with contextlib.ExitStack() as running:
        for own in addresses:
            start(own)
        bid(range(30))
        wait_until_sync(lambda: any("charged" in printed(own) for own in addresses), 60)
        biller = next(own for own in addresses if "charged" in printed(own))
        kill(biller)  # while it charges
        bid(range(30, 40))
        for own in [*processes]:  # with pending timers
            kill(own)
        for own in addresses:
            start(own)
        wait_until_sync(lambda: {*charges()} >= {*expected}, 90)
        for process in processes.values():
            process.stdin.close()
        assert [process.wait(60) for process in processes.values()] == [0, 0, 0]
    assert charges() == sorted(expected)
    assert sum(printed(own).count("charged") for own in addresses) <= len(expected) + 2


@pytest.mark.slow
@pytest.mark.new_interpreter
def test_a_charge_that_raises_is_retried_and_keeps_the_member_running(tmp_path):
    """The bidder's name is not UTF-8, so it cannot be written to the file."""
    log, environment = tmp_path / "log", {"PYTHONPATH": str(ROOT), "PYTHONUTF8": "1"}
    with (
        log.open("w") as output,
        subprocess.Popen(
            [sys.executable, "-m", "examples.auction", *free_addresses(1)],
            cwd=tmp_path,
            env={**os.environ, **environment},
            stdin=subprocess.PIPE,
            stderr=output,
        ) as process,
    ):
        process.stdin.write(b"vase Ren\xe9 20\n")
        process.stdin.flush()
        wait_until_sync(lambda: "attempts=2" in log.read_text(), 60)
    assert process.returncode == 0
    assert "UnicodeEncodeError" in log.read_text()
