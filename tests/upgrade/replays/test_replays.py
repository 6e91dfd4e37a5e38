"""The logs of crashed members replay as in their own release, but only with all old branches."""

import importlib
import subprocess
import sys

import pytest

from consensus import MachineSet, Replay
from consensus.errors import Halted
from consensus.runtime import behaviours
from consensus.runtime.releases import RELEASES, release_name
from tests.upgrade.releases import ROOT
from tests.upgrade.replays import probes
from tests.upgrade.replays.__main__ import COMMITS
from tests.upgrade.replays.guards import MUTANTS, PINS, PROBES, without_branch

pytestmark = pytest.mark.filterwarnings("ignore:the argument 'labels'")  # wrong on purpose
ENTRIES = {name for name, each in vars(behaviours).items() if type(each) is behaviours.Behaviour}


def replayed(directory):
    """Return the results and states of a replay. It ends at a command that needs a failure vote."""
    machines = importlib.reload(probes).new_machines()  # a class remembers what it can store
    results = {}
    with Replay(MachineSet(**machines), directory, index=0, uncommitted=True) as replay:
        while command := replay.peek():
            try:
                replay.step()
            except Halted:
                return {"results": results | {command.command: "halted"}, "states": {}}
            if hasattr(probes.Probes, command.command) or command.command in vars(probes.SqlProbes):
                results[command.command] = "failed" if "failed" in replay.result else replay.result
        states = probes.states(lambda name, query, *args: getattr(machines[name], query)(*args))
    return {"results": results, "states": states}


@pytest.mark.slow_variants
@pytest.mark.parametrize("release", COMMITS, ids=release_name)
def test_a_log_has_the_results_and_states_of_its_release(sample, release):
    directory, seen = sample(release)
    assert replayed(directory) == seen


def test_each_behaviour_has_one_guard():
    assert sorted([*PROBES, *PINS]) == sorted(ENTRIES | MUTANTS.keys())


@pytest.mark.slow_variants
@pytest.mark.parametrize(("name", "probe"), PROBES.items(), ids=PROBES)
def test_a_probe_replays_differently_without_its_branch(sample, name, probe):
    directory, seen = sample(RELEASES[RELEASES.index(getattr(behaviours, name).since) - 1])
    with without_branch(name):
        found = replayed(directory)
    part = "results" if probe in seen["results"] else "states"
    assert found[part][probe] != seen[part][probe]


@pytest.mark.slow
def test_each_pinning_test_fails_without_its_branch(tmp_path):
    options = [
        "-p",
        "tests.upgrade.replays.guards",
        "-p",
        "no:cacheprovider",
        "--basetemp",
        tmp_path,
    ]
    command = [sys.executable, "-m", "pytest", *options, *(each.node_id for each in PINS.values())]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stdout + done.stderr
    assert f" {len(PINS)} passed" in done.stdout
