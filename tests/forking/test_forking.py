"""A forked program sees and does what it would with a new interpreter."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

PROBE = """
import json, os, pathlib, sys
own = pathlib.Path("/proc/self")
print(json.dumps({
    "argv": sys.argv,
    "path": sys.path,
    "main": getattr(sys.modules["__main__"].__spec__, "name", None),
    "directory": os.getcwd(),
    "parent": os.getppid(),
    "leads": os.getsid(0) == os.getpid(),
    "descriptors": sorted(os.listdir(own / "fd")),
    "environment": dict(os.environ),
    "shown": [(own / name).read_text().rstrip("\\0") for name in ("cmdline", "environ")],
    "input": sys.stdin.read(),
    "hash": hash("text"),
}))
sys.exit(7)
"""
MODULE = [sys.executable, "-m", "consensus.cli"]
SCRIPT = [str(Path(sys.executable).with_name("raftyard"))]


@pytest.fixture
def warm(forking, tmp_path):
    if forking is None:
        pytest.skip("forking is off")
    (tmp_path / "probe.py").write_text(PROBE)

    def all_parents_fork():
        before = forking.forks
        for _ in range(3):
            subprocess.run([*MODULE, "--version"], capture_output=True, check=True)
        return forking.forks == before + 3

    wait_until_sync(all_parents_fork, 100)
    return forking


def probe(program, directory, **variables):
    done = subprocess.run(
        [*program, "label", "probe:Machine"],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": "first", "ADDED": "grün"} | variables,
        input="typed",
        capture_output=True,
        text=True,
        start_new_session=True,
    )
    return {"ended": [done.returncode, done.stderr], **json.loads(done.stdout)}


@pytest.mark.parametrize("program", [MODULE, SCRIPT], ids=["module", "script"])
def test_a_program_sees_no_difference(warm, program, tmp_path):
    before = warm.forks
    forked = probe(program, tmp_path)
    warm.enabled = False
    new = probe(program, tmp_path)
    assert warm.forks == before + 1
    for seen in (forked, new):
        del seen["hash"]
    assert forked == new


def test_three_members_have_three_hash_seeds(warm, tmp_path):
    hashes = {probe(MODULE, tmp_path)["hash"] for _ in range(3)}
    assert len(hashes) == (1 if "PYTHONHASHSEED" in os.environ else 3)


def test_a_setting_of_the_interpreter_needs_a_new_one(warm, tmp_path):
    before = warm.forks
    assert len({probe(MODULE, tmp_path, PYTHONHASHSEED="5")["hash"] for _ in range(2)}) == 1
    assert warm.forks == before


def test_the_caller_sees_the_signal_that_ended_a_process(warm, tmp_path):
    before = warm.forks
    command = [*MODULE, "label", "probe:Machine"]
    with subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE) as process:
        process.kill()
    assert (process.returncode, warm.forks) == (-signal.SIGKILL, before + 1)


@pytest.mark.new_interpreter
def test_the_mark_turns_forking_off(forking):
    assert forking is None or not forking.enabled
