"""kvstore on the engine of a plugin, and changes of the engine."""

import ssl
import subprocess
import sys
from contextlib import ExitStack

import pytest

from consensus.engines.native import NativeEngine
from consensus.errors import ConfigError, StorageError
from consensus.launcher.cluster import Cluster
from consensus.launcher.ports import free_addresses
from kvstore.cli.server import run
from kvstore.client import Client
from kvstore.embed import EmbeddedCluster, EmbeddedMember
from kvstore.launcher import Program
from tests.kvstore.embed.engines import SHARED_LOG, WRAPPED, wrapped_native

PEER_TLS = {"listen_peer_urls": "https://127.0.0.1:1", "peer_auto_tls": True}
DISCOVERY = {"discovery_endpoints": "127.0.0.1:1", "discovery_token": "token"}


def native_without_options(settings):
    return NativeEngine(settings.name, settings.members, settings.directory)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"engine": SHARED_LOG, "force_new_cluster": True}, "cannot change its members"),
        ({"engine": "local", "force_new_cluster": True}, "cannot change its members"),
        ({"engine": SHARED_LOG, "leader_priority": 1}, "cannot transfer the leadership"),
        ({"engine": "pysyncobj", "leader_priority": 1}, "has no priorities"),
        ({"engine": "pysyncobj", **PEER_TLS}, "has no TLS between"),
        ({"engine": SHARED_LOG, **PEER_TLS}, "has no TLS between"),
        ({"engine": native_without_options, **PEER_TLS}, "has no TLS between"),
        ({"engine": "pysyncobj", **DISCOVERY}, "has no discovery"),
        ({"engine": SHARED_LOG, **DISCOVERY}, "has no discovery"),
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
@pytest.mark.drill("OPERATIONS.md#change-the-engine")
def test_a_snapshot_changes_the_engine_in_both_directions(tmp_path):
    restore = [sys.executable, "-m", "kvstore.cli.kvctl", "snapshot", "restore"]
    snapshot = tmp_path / "snapshot.db"
    for step, engine in enumerate([SHARED_LOG, "native", "pysyncobj", WRAPPED, "native"]):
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


@pytest.mark.slow
def test_a_plugin_with_the_capabilities_has_discovery_and_peer_tls(tmp_path, kvstore_member):
    kvstore_member.client.put("/_etcd/registry/token/_config/size", "2")
    addresses = free_addresses(2)
    members = [
        EmbeddedMember(
            name=name,
            data_dir=tmp_path / name,
            engine=wrapped_native,
            listen_peer_urls=f"https://{address}",
            initial_advertise_peer_urls=f"https://{address}",
            peer_auto_tls=True,
            discovery_endpoints=kvstore_member.endpoints,
            discovery_token="token",
            client_options={"timeout_s": 30},
        )
        for name, address in zip("ab", addresses, strict=True)
    ]
    host, port = addresses[0].split(":")
    for run_number in (1, 2):
        with ExitStack() as cleanup:
            for member in members:
                cleanup.callback(member.stop)
                member.start(wait=False)
            for member in members:
                member.wait_ready()
            members[0].client.put(f"/{run_number}", "value")
            assert len(members[1].client.get_prefix("/")) == run_number
            assert "CERTIFICATE" in ssl.get_server_certificate((host, int(port)), timeout=30)
        kvstore_member.stop()  # A restart needs no discovery.
