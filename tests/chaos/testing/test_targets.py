"""Users' programs, systems and engines as targets, without starting them."""

import json
import shlex

import attrs
import pytest
from click.testing import CliRunner

from chaos.api import (
    CellOptions,
    KvstoreTarget,
    Layout,
    MemberAddresses,
    ProgramTarget,
    TargetUnavailable,
    check_cell,
)
from chaos.cli import main
from chaos.runner.cell import run_command
from chaos.runner.origin import recorded_target
from consensus import ConfigError, Replica
from consensus.hosting.start.fault_test import FAULT_TEST_VARIABLE
from tests.chaos.testing import targets

OWN = targets.__name__
SHARED_LOG = "examples.extending.shared_log:SharedLogEngine"
COMMAND = "python app.py {address} {members}"


@pytest.fixture
def layout(tmp_path):
    members = {
        "n1": MemberAddresses("127.0.0.1:1", "127.0.0.1:2", api="127.0.0.1:3"),
        "n2": MemberAddresses("127.0.0.1:4", "127.0.0.1:5", api="127.0.0.1:6"),
    }
    return Layout(tmp_path / "a run", 50, 500, 20, tuple(members), members)


def header_of(target, **options):
    header = {
        "target": target.name,
        "target_version": target.version(),
        "target_settings": target.settings,
        "engine": target.engine,
        "machine": target.machine,
        "origin": attrs.asdict(CellOptions(target, (), 2, 1, **options).origin),
    }
    return json.loads(json.dumps(header))


def test_placeholders_are_filled_and_other_braces_stay(layout):
    target = ProgramTarget("""ALL={named_members} sh {name} {directory} :{port} '{"a": 1}' ${X}""")
    target.check()
    launch = target.launch("n2", layout)
    assert launch.command[1:] == ("n2", str(layout.data_directory("n2")), ":6", '{"a": 1}', "${X}")
    assert launch.environment["ALL"] == "n1=127.0.0.1:1,n2=127.0.0.1:4"


def test_a_tested_replica_uses_no_other_data_and_no_other_group(layout, tmp_path, monkeypatch):
    environment = ProgramTarget(COMMAND).launch("n1", layout).environment
    monkeypatch.setenv(FAULT_TEST_VARIABLE, environment[FAULT_TEST_VARIABLE])
    directory = layout.data_directory("n1")
    assert Replica("127.0.0.1:1", ["127.0.0.1:4"], tmp_path / "real").directory == directory
    assert Replica("127.0.0.1:1", ["127.0.0.1:4"], directory / "a").directory == directory / "a"
    with pytest.raises(ConfigError, match=r"Pass \{address\} and \{members\}"):
        Replica("127.0.0.1:1", ["127.0.0.1:9"])


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--command", "python app.py"], "needs {address} and {members}"),
        (["--command", COMMAND + " {prot}"], "{prot} is not a placeholder"),
        (["--command", "A=1"], "names no program"),
        (["--command", "python 'app"], "cannot read the command"),
        (["--command", "./absent {address} {members}"], "not an executable file"),
        (["--command", COMMAND], "choose another --workload"),
        (["--command", COMMAND, "--target", "etcd"], "remove --target"),
        (["--command", COMMAND, "--workload", "examples.faults.test_visits:Visitors"], "{port}"),
        (["--target", f"{OWN}:HttpControl"], "is not a Target class"),
        (["--target", "redis"], "or module:Target"),
        (["--engine", "raft"], "or module:Name"),
        (["--engine", "absent:Engine"], "--engine: cannot import 'absent'"),
        (["--engine", SHARED_LOG, "--faults", "transfer"], "leadership_transfer"),
        (["--engine", SHARED_LOG, "--faults", "partition"], "declares replicated=False"),
    ],
)
def test_wrong_targets_are_explained(tmp_path, words, text):
    result = CliRunner().invoke(main, ["run", *words, "--out", str(tmp_path)])
    assert result.exit_code == 2
    assert text in " ".join(result.output.split())


def test_features_follow_the_engine_and_not_its_name():
    assert KvstoreTarget(f"{OWN}:wrapped_native").provides == KvstoreTarget("native").provides
    options = CellOptions(KvstoreTarget(f"{OWN}:TransferringEngine"), ("transfer",), 2, 1)
    assert [fault.kind for fault in options.plan().faults] == ["admin.transfer"]


def test_a_package_that_cannot_run_is_not_left_out(tmp_path):
    with pytest.raises(TargetUnavailable, match="failpoints"):
        check_cell(targets.Unconnected, "calls", faults="kill+failpoints", out=tmp_path)


@pytest.mark.parametrize(
    ("target", "word"),
    [
        (ProgramTarget(COMMAND, checking=False), COMMAND),
        (targets.OwnReplica(), f"{OWN}:OwnReplica"),
    ],
)
def test_a_repetition_has_the_same_program(target, word, tmp_path, monkeypatch):
    header = header_of(target)
    again = recorded_target(header)
    assert type(again) is type(target)
    assert vars(again) == vars(target)
    assert word in shlex.split(run_command(CellOptions(target, (), 2, 1), ""))
    with pytest.raises(TargetUnavailable, match="would run now"):
        recorded_target(header | {"target_version": "at /another/python"})
    monkeypatch.chdir(tmp_path)
    with pytest.raises(TargetUnavailable, match="change to that directory"):
        recorded_target(header)


def test_a_run_that_no_command_describes_is_not_repeated():
    class Local(targets.OwnReplica):
        pass

    for target, options in (
        (Local(), {}),
        (targets.OwnReplica("other:Machine"), {}),
        (targets.OwnReplica(), {"script": print}),
    ):
        assert run_command(CellOptions(target, (), 2, 1, **options), "") == ""
        with pytest.raises(TargetUnavailable, match="only its own test can repeat"):
            recorded_target(header_of(target, **options))
