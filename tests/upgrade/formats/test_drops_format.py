"""Stored data open that have the steps of release 0.8, ``promises.json`` and a recorded Abort.

``python -m tests.upgrade.formats.test_drops_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from consensus import ConsensusError
from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import encode_step, read_entry, read_section
from consensus.deployment.switch.rules import Action, SwitchState, SwitchStep
from tests.consensus.deployment.switch.programs import in_memory
from tests.upgrade.switch_samples import opened
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[1] / "stored" / "drops-1.tar.xz"


async def state_of(node):
    return node.group.gate.state.value


def test_the_former_program_runs_no_dropped_command(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path, in_memory("v1", 1)) as (replica, shop):
        shop.sell()  # the group has aborted the switch, because it is automatic
        assert shop.prices() == [1, 1]
        log = replica.read_log()
    steps = [entry.arguments["action"] for entry in log if entry.kind == "switch"]
    assert steps == ["adopt", "finish", "keep", "begin", "abort", "begin", "abort"]


def test_the_next_program_finishes_the_switch(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path, in_memory("v2", 2)) as (replica, shop):
        shop.sell()
        assert shop.prices() == [1, 2]
        assert replica._run(state_of).abort_index == 6


def test_an_operators_switch_has_the_formats_of_earlier_releases():
    step = SwitchStep(Action.BEGIN, "v2", 2)
    assert encode_step(step) == (
        b'\xffRYa\x00\x08\xffRYs raftyard switch 1 {"action": "begin", "label": "v2", "after": 2}'
    )
    assert read_entry(encode_step(step, (0, 5))) == step
    begun = SwitchState("v1", step_index=2).after(read_entry(encode_step(step)), 3)
    assert begun.fields() == ("v1", "v2", False, 3)
    assert read_section([b'["v1","v2",false,3]\n']) == begun


async def log_without_applying(node):
    node.group.parts.applier.is_stopping = True
    with contextlib.suppress(ConsensusError):
        await node.propose(b'{"args":{},"method":"sell"}', 1)


async def has_begun(node):
    state = await state_of(node)
    with contextlib.suppress(ConsensusError):
        await node.group.switch_requests.begin_automatically("v2", state.step_index)
    return state.is_open


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        with opened(directory, in_memory("v1", 1)) as (replica, shop):
            shop.sell()
            replica._run(lambda node: node.group.coordinator.propose_step(Action.KEEP, "v1"))
            replica.begin_switch("v2")
            replica.abort_switch()
            replica._run(log_without_applying)
        stays_open = mock.patch.object(rules, "may_migrate", return_value=False)
        with stays_open, contextlib.ExitStack() as stack:
            stack.enter_context(mock.patch("consensus.hosting.runner.Runner.wait_ready"))
            replica, _ = stack.enter_context(opened(directory, in_memory("v2", 2)))
            wait_until_sync(lambda: replica._run(has_begun), 30)
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
