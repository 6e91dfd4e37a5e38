"""kvstore on the engine of a plugin, and changes of the engine."""

import subprocess
import sys

import pytest

from consensus.engines.native import NativeEngine
from consensus.errors import ConfigError, StorageError
from consensus.launcher.cluster import Cluster
from kvstore.cli.server import run
from kvstore.client import Client
from kvstore.embed import EmbeddedCluster, EmbeddedMember
from kvstore.launcher import Program

SHARED_LOG = "examples.extending.shared_log:SharedLogEngine"


def wrapped_native(settings):
    return NativeEngine(settings.name, settings.members, settings.directory, **settings.options)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"engine": SHARED_LOG, "force_new_cluster": True}, "cannot change its members"),
        ({"engine": "local", "force_new_cluster": True}, "cannot change its members"),
        ({"engine": SHARED_LOG, "leader_priority": 1}, "cannot transfer the leadership"),
        ({"engine": "missing_module:Engine"}, "cannot import"),
        ({"engine": "builtins:repr"}, "not an Engine"),
        ({"engine": "builtins:len"}, "cannot be created"),
    ],
)
def test_a_refused_engine_leaves_no_directory(settings, message, tmp_path):
    with pytest.raises(ConfigError, match=message):
        EmbeddedMember(data_dir=tmp_path / "data", **settings).start()
    assert not list(tmp_path.iterdir())


def test_a_log_in_memory_cannot_be_a_cluster():
    with pytest.raises(ConfigError, match="is for one member"):
        EmbeddedCluster(engine="local").start()


def test_a_plugin_with_the_capability_is_accepted_and_owns_its_directory(tmp_path):
    with EmbeddedMember(data_dir=tmp_path, engine=wrapped_native, leader_priority=1) as member:
        member.client.put("key", "value")
    with pytest.raises(StorageError, match="kvctl snapshot restore FILE --engine native"):
        EmbeddedMember(data_dir=tmp_path).start()
    with pytest.raises(StorageError, match="was written by"):
        EmbeddedMember(data_dir=tmp_path, engine=SHARED_LOG).start()
    with member:
        assert member.client.get("key").value == b"value"


@pytest.mark.slow
def test_the_command_runs_a_cluster_on_a_plugin(tmp_path):
    with (
        Cluster(Program.kvstore(SHARED_LOG), tmp_path, size=2) as cluster,
        Client(cluster.endpoints[0], timeout_s=30) as first,
        Client(cluster.endpoints[1], timeout_s=30) as second,
    ):
        with first.lease(60) as lease:
            first.put("key", "value", lease=lease.id)
            assert second.get("key").value == b"value"
        assert second.get("key") is None


@pytest.mark.slow
def test_a_snapshot_changes_the_engine_in_both_directions(tmp_path):
    restore = [sys.executable, "-m", "kvstore.cli.kvctl", "snapshot", "restore"]
    snapshot = tmp_path / "snapshot.db"
    for step, engine in enumerate([SHARED_LOG, "native", "pysyncobj", "native"]):
        data = tmp_path / str(step)
        if step:
            subprocess.run([*restore, snapshot, "--engine", engine, "--data-dir", data], check=True)
        with EmbeddedMember(data_dir=data, engine=engine) as member:
            assert len(member.client.get_prefix("/")) == step
            member.client.put(f"/{step}", engine)
            member.client.snapshot(snapshot)


@pytest.mark.slow
def test_convert_takes_the_settings_of_the_member(tmp_path, capfd):
    data = tmp_path / "data"
    with EmbeddedMember(data_dir=data, engine="pysyncobj") as member:
        member.client.put("key", "value")
    assert run(["convert", "--help"]) == 0
    assert "--initial-cluster-token" in capfd.readouterr().out
    assert run(["convert", "--to=native", f"--data-dir={data}", "--initial-cluster-token=x"]) == 1
    error = capfd.readouterr().err
    assert "with which the member was started" in error
    assert "--initial-cluster-state" not in error
    file = tmp_path / "member.yml"
    file.write_text(f"engine: pysyncobj\ndata-dir: {data}\n")
    assert run(["convert", "--to", "native", "--config-file", str(file)]) == 0
    with EmbeddedMember(data_dir=data) as member:
        assert member.client.get("key").value == b"value"
