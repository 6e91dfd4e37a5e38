"""A member inside the test's process."""

import asyncio
import os
import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack

import pytest
from google.protobuf import descriptor_pool

from consensus import Replica
from consensus.engines.local import LocalEngine
from consensus.errors import ConfigError, ConsensusError, Halted, Stopped, StorageError
from consensus.launcher.cluster import Cluster
from consensus.launcher.ports import free_addresses, is_in_use
from kvstore.client import Client, Tls
from kvstore.embed import EmbeddedMember
from kvstore.launcher import Program
from statemachines import Counter
from tests.waiting import wait_until, wait_until_sync


def without_majority(directory, **settings):
    own, other = free_addresses(2)
    member = EmbeddedMember(
        name="a",
        data_dir=directory,
        initial_cluster={"a": f"http://{own}", "b": f"http://{other}"},
        listen_peer_urls=f"http://{own}",
        initial_advertise_peer_urls=f"http://{own}",
        **settings,
    )
    return member, own


def test_members_without_arguments_are_separate_and_temporary(kvstore_member):
    with EmbeddedMember() as member:
        member.client.put("key", "value")
        assert member.client.get("key").value == b"value"
        assert kvstore_member.client.get("key") is None
        with pytest.raises(ConsensusError, match="started already"):
            member.start()
        assert not member.wait_stopped(0)
    assert member.wait_stopped()
    assert not member.data_dir.parent.exists()
    with pytest.raises(Stopped):
        member.client.get("key")


async def test_a_data_directory_is_kept_and_locked(tmp_path):
    async with EmbeddedMember(data_dir=tmp_path, grpc_keepalive_timeout=2.5) as member:
        await member.async_client.put("key", "value")
        with pytest.raises(StorageError, match="in use"):
            EmbeddedMember(data_dir=tmp_path).start()
    async with member:
        assert (await member.async_client.get("key")).value == b"value"


def test_variables_are_read_only_on_request(monkeypatch):
    monkeypatch.setenv("ETCD_NAME", "outside")
    with EmbeddedMember() as plain, EmbeddedMember(environment=os.environ) as asked:
        assert [plain.name, asked.name] == ["default", "outside"]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"workers": 2}, "further processes"),
        ({"log_level": "debug"}, "logging belongs to the program"),
        ({"environment": {"ETCD_LOG_OUTPUTS": "stdout"}}, "ETCD_LOG_OUTPUTS"),
        ({"version": True}, "ends the process"),
        ({"datadir": "x"}, "did you mean data_dir"),
        ({"election_timeout": "soon"}, "invalid value"),
        ({"listen_client_urls": ["http://127.0.0.1:0"]}, "port 0"),
    ],
)
def test_wrong_settings_are_refused(settings, message, tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(ConfigError, match=message):
        EmbeddedMember(**settings).start()
    assert not list(tmp_path.iterdir())


def test_a_port_in_use_is_an_exception(kvstore_member):
    with pytest.raises(ConfigError, match="already in use"):
        EmbeddedMember(listen_client_urls=kvstore_member.endpoints).start()


def test_a_start_without_a_majority_times_out(tmp_path):
    member, peer = without_majority(tmp_path, start_timeout_s=0.1)
    with pytest.raises(TimeoutError, match="majority of a, b"):
        member.start()
    assert not member.is_running
    assert not is_in_use(peer)


async def test_a_cancelled_start_stops_the_member(tmp_path):
    member, _ = without_majority(tmp_path)
    starting = asyncio.create_task(member.__aenter__())
    await wait_until((tmp_path / "member/engine/identity.json").exists)
    starting.cancel()
    await asyncio.wait([starting])
    await wait_until(lambda: not member.is_running)


def test_a_halt_is_raised_once():
    halts = []

    class Failing(LocalEngine):
        async def start(self, host):
            loop = asyncio.get_running_loop()
            halts.append(lambda: loop.call_soon_threadsafe(host.halt, "the log is gone"))
            await super().start(host)

    member = EmbeddedMember(engine=lambda settings: Failing(settings.name))
    with member:
        halts.pop()()
        with pytest.raises(Halted, match="the log is gone"):
            member.wait_stopped(30)
    with pytest.raises(Halted, match="the log is gone"), member:
        halts.pop()()
        wait_until_sync(lambda: not member.is_running)


@pytest.mark.slow
def test_a_stop_at_any_moment_of_the_start_releases_the_directory(tmp_path):
    member = EmbeddedMember(data_dir=tmp_path)
    for delay_ms in range(0, 40, 2):
        member.start(wait=False)
        assert not member.wait_stopped(delay_ms / 1000)
        member.stop()
    with member:
        assert member.client.get("key") is None


@pytest.mark.slow
def test_a_stop_ends_open_connections():
    options = {"tls": Tls(skip_verify=True), "timeout_s": 30}
    with ExitStack() as cleanup:
        with EmbeddedMember(auto_tls=True, client_options=options) as member:
            idle = cleanup.enter_context(socket.create_connection((member.host, member.port), 30))
            client = cleanup.enter_context(Client(member.endpoints, **options))
            cleanup.enter_context(client.watch("key"))
            member.client.put("key", "value")
        assert idle.recv(1) == b""


def test_a_stop_does_not_depend_on_the_answer_to_a_tls_shutdown():
    (peer,) = free_addresses(1)
    host, port = peer.split(":")
    urls = dict.fromkeys(["listen_peer_urls", "initial_advertise_peer_urls"], f"https://{peer}")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    with ExitStack() as cleanup:
        with EmbeddedMember(peer_auto_tls=True, **urls) as member:
            connection = socket.create_connection((host, int(port)), 30)
            silent = cleanup.enter_context(tls.wrap_socket(connection))
            member.client.put("key", "value")
        while socket.socket.recv(silent, 4096):  # below TLS, up to the end of the connection
            pass


@pytest.mark.slow
def test_a_member_forms_a_cluster_with_a_process_beside_a_replica(tmp_path):
    cluster = Cluster(Program.kvstore(), tmp_path, size=2)
    inside, outside = cluster.members
    flags = cluster.command(inside)[len(cluster.program.command) :]
    replica = Replica("a", {"a": free_addresses(1)[0]}, tmp_path / "replica")
    counter = replica.replicate(Counter())
    with ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        cluster.launch(outside)
        cleanup.enter_context(replica)
        member = cleanup.enter_context(EmbeddedMember(*flags))
        cluster.wait_ready()
        with Client(outside.client, timeout_s=30) as client:
            client.put("count", str(counter.add(5)))
        assert member.client.get("count").value == b"5"


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_many_starts_leave_the_process_unchanged():
    starts = os.environ.get("EMBEDDED_STARTS", "20")
    command = [
        sys.executable,
        "-Werror::ResourceWarning",
        "-m",
        "tests.kvstore.embed.guest",
        starts,
    ]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.stdout == f"{starts} starts left nothing\n", done.stderr
    assert "ResourceWarning" not in done.stderr


@pytest.mark.slow
def test_the_exit_of_the_program_stops_a_member_and_that_of_a_child_does_not(tmp_path):
    program = """
import os, sys
from kvstore.embed import EmbeddedMember
member = EmbeddedMember()
member.start()
if os.fork() == 0:
    sys.exit()
assert os.wait()[1] == 0
assert member.data_dir.exists()
member.client.put("key", "value")
"""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    done = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert not list(tmp_path.iterdir())


def test_the_names_of_etcds_messages_remain_free_for_other_clients():
    for name in ("mvccpb.KeyValue", "etcdserverpb.PutRequest", "authpb.User"):
        with pytest.raises(KeyError):
            descriptor_pool.Default().FindMessageTypeByName(name)


@pytest.mark.slow
def test_a_child_that_is_forked_during_the_start_does_not_keep_the_client_port():
    program = """
import os
from kvstore.flags.urls import parse_url
from kvstore.server.listeners import bind_urls
from consensus.launcher.ports import free_addresses
urls = [parse_url("http://" + free_addresses(1)[0], "listen-client-urls")]
(bound,) = bind_urls(urls, "listen-client-urls")
if os.fork() == 0:
    os._exit(os.readlink(f"/proc/self/fd/{bound.fileno()}") != os.devnull)
assert os.wait()[1] == 0
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


@pytest.mark.slow
def test_a_member_with_peers_leaves_no_native_thread_that_breaks_the_exit_of_a_child():
    program = """
import os, sys
from kvstore.embed import EmbeddedCluster
from tests.waiting import wait_until_sync
with EmbeddedCluster(2):
    pass
wait_until_sync(lambda: len(os.listdir("/proc/self/task")) == 1, 30)
if os.fork() == 0:
    sys.exit()
assert os.wait()[1] == 0
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=100)
