"""The guide "Use Raft alone" shows the files of ``examples/raft_alone``, and works as written."""

import ast
import contextlib
import os
import re
import shutil

import pytest

from chaos.checkers.verdict import Verdict
from chaos.cluster.cluster import Cluster
from chaos.cluster.lossydisk import unavailable_reason
from chaos.cluster.targets.machine import MachineTarget
from chaos.history.reader import read_history
from chaos.runner import cell
from consensus.testing import StateMachineContract
from tests.docs.manual import ROOT
from tests.examples import planted_stores
from tests.examples.documented_names import undocumented
from tests.examples.reader import Reader, blocks
from tests.interop import unavailable
from tests.waiting import wait_until

FILES = sorted((ROOT / "examples/raft_alone").glob("*.py"))


@pytest.fixture
def reader(tmp_path):
    for path in FILES:
        shutil.copy(path, tmp_path)
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


def test_the_listings_are_the_files_and_use_only_documented_names():
    guide = (ROOT / "docs/library/RAFT.md").read_text()
    listings = dict(re.findall(r"(?s)as `(\w+\.py)`:\n\n```python\n(.*?)```", guide))
    assert listings == {path.name: path.read_text() for path in FILES}
    assert [name for text in listings.values() for name in undocumented(text)] == []


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_programs_print_what_the_guide_shows(reader):
    twice, moved, grown = blocks("RAFT", language="text")
    assert reader.follow("RAFT", "Run three members") == twice
    addresses = " ".join(f"127.0.0.1{port}" for port in reader.ports.values())
    reader.run("cp -r data/pysyncobj data/native")
    error = reader.run(f"python demo.py native {addresses} 2>&1 || rm -r data/native")
    assert "for a bare Node, from `raftyard backup extract --machine`" in error
    assert reader.follow("RAFT", "Change to the native engine").endswith(moved)
    assert reader.follow("RAFT", "Add a member") == grown


@pytest.mark.slow
def test_the_store_passes_the_contract_test(reader):
    reader.run("export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1")
    assert re.search(r"\n\d+ passed in", reader.follow("RAFT", "Run the contract test"))


class Planted(StateMachineContract):
    """The guide's contract test. The store's name is in the environment, for child processes."""

    def make_machine(self, directory):
        return getattr(planted_stores, os.environ["PLANTED_STORE"])()

    def commands(self):
        return self._from_guide("commands")

    def queries(self):
        return self._from_guide("queries")

    def _from_guide(self, method):
        (listing,) = blocks("RAFT", "Run the contract test", "python")
        return ast.literal_eval(re.search(rf"def {method}.*\s+return (.*)", listing)[1])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("store", "test", "text"),
    [
        ("SavesPositionAtClose", "a_killed_command_takes_effect_once", "the position does not"),
        ("SavesPositionApart", "a_killed_command_takes_effect_once", "the position does not"),
        ("ForgetsOneKey", "a_durable_machine_is_a_prefix_of_its_log", "after command 2"),
        ("OmitsVersions", "a_restore_between_commands_changes_nothing", "another result"),
        ("KeepsOldKeys", "a_restore_between_commands_changes_nothing", "another state_hash"),
    ],
)
def test_the_contract_finds_a_planted_defect(tmp_path, monkeypatch, store, test, text):
    monkeypatch.setenv("PLANTED_STORE", store)
    with pytest.raises(AssertionError, match=text):
        getattr(Planted(), f"test_{test}")(tmp_path)


def chaos_command(engine):
    (block,) = blocks("RAFT", "Test under faults")
    (command,) = [line for line in block.replace("\\\n", "").splitlines() if engine in line]
    if "power-loss" in command and unavailable_reason():
        unavailable(unavailable_reason())
    small = "--seconds 2 --rate 40 --seed 1 --min-share 0 --available-within 0"
    return f"{command} {small} --out out"


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("engine", "faults"),
    [
        ("pysyncobj", ["proc.kill", "net.partition"]),
        ("native", ["proc.kill", "net.partition", "disk.power_loss"]),
    ],
    ids=["pysyncobj", "native"],
)
def test_the_store_passes_under_faults(reader, tmp_path, engine, faults):
    assert "\nverdict ok\n" in reader.run(chaos_command(engine))
    histories = map(read_history, tmp_path.glob("out/*/history.jsonl"))
    assert [it.kind for each in histories for it in each.faults if it.phase == "start"] == faults


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_chaos_finds_a_store_that_never_syncs(tmp_path, monkeypatch):
    recover = Cluster.recover

    async def recover_until_started(cluster):
        async def have_started():
            return None not in [await cluster.status(member) for member in cluster.members]

        await recover(cluster)
        await wait_until(have_started, 120)

    # The fault waits until the log is compacted, even on a slow host. The group then never
    # recovers, so wait only until its members can report that.
    monkeypatch.setattr(cell, "SNAPSHOT_COUNT_MAX", 100)
    monkeypatch.setattr(cell, "WARM_UP_TIMEOUT_S", 120.0)
    monkeypatch.setattr(Cluster, "recover", recover_until_started)
    monkeypatch.setattr(cell, "RECOVERY_TIMEOUT_S", 1.0)
    monkeypatch.setattr(cell, "LIVENESS_TIMEOUT_S", 0.0)
    options = cell.CellOptions(
        MachineTarget(f"{planted_stores.__name__}:NeverSyncs"),
        tuple(re.search(r"--faults (\S+)", chaos_command("native"))[1].split("+")[-1:]),
        seconds=2,
        seed=1,
        workload="examples.raft_alone.workload:Clients",
        model="examples.raft_alone.workload:Model",
        available_within_s=0,
    )
    result = await cell.run_cell(options, tmp_path, lambda step: None)
    assert result.verdict is Verdict.VIOLATED
    assert "has discarded its state" in "".join(result.report.explanation())
