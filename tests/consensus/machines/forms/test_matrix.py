"""Each form of an annotation works in each place, in a call and after a restart from a snapshot."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.launcher.ports import free_addresses
from tests.consensus.machines.forms.matrix import cases, write_programs

ROOT = Path(__file__).parents[4]


def run(step, directory, address):
    command = [sys.executable, "-m", f"{__package__}.member", step, directory, address]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr[-5000:]
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.timeout(500)
def test_each_program_is_called_and_restarts_from_its_snapshot(tmp_path):
    write_programs(tmp_path)
    (address,) = free_addresses(1)
    results = {
        name: form.shown if place == "result" else "None" for name, (form, place) in cases().items()
    }
    assert run("call", tmp_path, address) == results
    kept = {name: form.shown for name, (form, _) in cases().items()}
    assert run("restart", tmp_path, address) == kept
