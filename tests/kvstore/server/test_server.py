"""Server processes: start, clear error messages, and a fast stop."""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import resource
import signal
import socket
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from consensus.runtime.net import descriptors
from kvstore import ETCD_VERSION
from kvstore.client import AsyncClient
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.interop import free_ports, require_program
from tests.kvstore.processes import READY, Process, Processes
from tests.kvstore.rpc.member import running_member
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

COMMAND = (sys.executable, "-m", "kvstore.cli.server")


@pytest.fixture
def member(members: Processes) -> Process:
    """A member that is not started yet, with the data directory ``data``."""
    (member,) = members("default")
    member.command = (*COMMAND, f"--data-dir={member.directory / 'data'}")
    return member


def refused(*flags: str, cwd: Path, environment: dict[str, str] | None = None) -> tuple[int, str]:
    """Run kvstore with settings that it must refuse; return exit status and output."""
    done = subprocess.run(
        [*COMMAND, *flags],
        cwd=cwd,
        env=os.environ | (environment or {}),
        capture_output=True,
        timeout=30,
        check=False,
    )
    text = (done.stdout + done.stderr).decode()
    assert "Traceback" not in text, text
    return done.returncode, text


def test_version_has_etcds_format() -> None:
    done = subprocess.run([*COMMAND, "--version"], capture_output=True, timeout=30, check=True)
    lines = done.stdout.decode().splitlines()
    assert re.fullmatch(r"etcd Version: 3\.\d+\.\d+", lines[0])
    assert [line.split(":")[0] for line in lines[1:4]] == ["Git SHA", "Go Version", "Go OS/Arch"]
    assert lines[4].startswith("Raftyard Version: ")


def test_help_lists_flags() -> None:
    done = subprocess.run([*COMMAND, "-h"], capture_output=True, timeout=30, check=True)
    text = done.stdout.decode()
    for part in ("kvctl put greeting hello", "--initial-cluster", "--engine", "peer-cert-file"):
        assert part in text


async def test_clients_do_not_get_the_last_file_descriptors(member: Process) -> None:
    """A member must stop if it cannot open a file for its log."""
    member.start("--workers=0")
    member.wait_for(READY)
    number = member.process.pid
    assert len(set(resource.prlimit(number, resource.RLIMIT_NOFILE))) == 1, "all that it may have"
    taken = Path(f"/proc/{number}/fd")
    limit = 250
    resource.prlimit(number, resource.RLIMIT_NOFILE, (limit, limit))
    host, port = member.endpoint.split(":")
    async with AsyncClient([member.endpoint]) as client:
        await client.put("a", "1")
        idle = [socket.create_connection((host, int(port)), timeout=10) for _ in range(200)]
        try:
            await wait_until(lambda: "too many connections" in member.log, 10)
            await client.put("a", "2")
            assert len(os.listdir(taken)) < limit - descriptors.RESERVED // 2
        finally:
            for each in idle:
                each.close()
    async with AsyncClient([member.endpoint]) as client:
        assert (await client.get("a")).value == b"2"


def test_wrong_command_lines_and_settings(tmp_path: Path) -> None:
    status, text = refused("--data-dri", "x", cwd=tmp_path)
    assert status == 2
    assert "flag provided but not defined: --data-dri; did you mean --data-dir" in text
    status, text = refused("--listen-peer-urls", "10.0.0.1:2380", cwd=tmp_path)
    assert status == 1
    assert text.startswith("kvstore: --listen-peer-urls: URL scheme must be")
    status, text = refused(cwd=tmp_path, environment={"ETCD_ELECTION_TIMEOUT": "1"})
    assert status == 1
    assert "--election-timeout[1ms]" in text
    client = (
        "--listen-client-urls",
        "https://127.0.0.1:1",
        "--advertise-client-urls",
        "https://a:1",
    )
    status, text = refused(*client, "--cert-file", "none", "--key-file", "none", cwd=tmp_path)
    assert status == 1
    assert "kvstore: --cert-file: cannot read none: No such file or directory\n" in text
    assert not list(tmp_path.iterdir()), "nothing was made on disk"


def test_a_port_in_use(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        status, text = refused(
            *("--listen-client-urls", url, "--advertise-client-urls", url), cwd=tmp_path
        )
        assert status == 1
        assert f"--listen-client-urls: cannot listen on {url}: the address is already in" in text


def test_pysyncobj_peers_beyond_loopback_need_a_password(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    url = f"http://0.0.0.0:{port}"
    client = f"http://127.0.0.1:{free_ports(1)[0]}"
    flags = ("--listen-client-urls", client, "--advertise-client-urls", client)
    password = ("--peer-password-file", "/nonexistent")
    engine = ("--engine", "pysyncobj")
    status, text = refused(*flags, *engine, "--listen-peer-urls", url, cwd=tmp_path)
    assert status == 1
    assert "password" in text
    status, text = refused(*flags, *engine, *password, cwd=tmp_path)
    assert status == 1
    assert "cannot read /nonexistent" in text
    status, text = refused(*flags, *password, cwd=tmp_path)
    assert status == 1
    assert "--peer-password-file is for --engine pysyncobj" in text


def test_a_data_directory_in_use_or_of_another_cluster(member: Process, tmp_path: Path) -> None:
    member.start("--engine=local")
    member.wait_for(READY)
    client = f"http://127.0.0.1:{free_ports(1)[0]}"
    flags = (
        *("--engine", "local", "--data-dir", "data"),
        *("--listen-client-urls", client, "--advertise-client-urls", client),
    )
    status, text = refused(*flags, cwd=tmp_path)
    assert status == 1
    assert f"is in use by process {member.process.pid};" in text
    member.end()
    status, text = refused(*flags, "--initial-cluster-token", "other", cwd=tmp_path)
    assert status == 1
    assert "belongs to member 'default'" in text


async def test_a_member_may_be_renamed(tmp_path: Path) -> None:
    """Its ID depends on its URLs, and its name is an attribute, as in etcd."""
    for name in ("before", "after"):
        async with (
            running_member(tmp_path, "--name", name) as (_, address),
            grpc.aio.insecure_channel(address) as channel,
        ):
            listing = channel.unary_unary(
                "/etcdserverpb.Cluster/MemberList",
                request_serializer=pb.MemberListRequest.SerializeToString,
                response_deserializer=pb.MemberListResponse.FromString,
            )
            answer = await listing(pb.MemberListRequest(), timeout=10)
            assert [member.name for member in answer.members] == [name]


def test_a_damaged_database_is_reported_and_not_served(member: Process, tmp_path: Path) -> None:
    member.start()
    member.wait_for(READY)
    member.end()
    (database,) = (tmp_path / "data/member/db").glob("*.mdb")
    with database.open("r+b") as file:
        file.write(b"\xff" * 8192)
    again = subprocess.run(
        member.process.args, cwd=tmp_path, capture_output=True, timeout=30, check=False
    )
    text = (again.stdout + again.stderr).decode()
    assert again.returncode == 1, text
    assert "Traceback" not in text
    assert str(database) in text


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.new_interpreter
def test_a_signal_stops_it_before_it_is_ready(member: Process, number: int) -> None:
    member.start(f"--initial-cluster=default={member.peer},b={member.spare}")
    member.wait_for("waiting for a majority")
    status = member.end(signal.Signals(number))
    assert status == 0


def test_data_survive_a_restart_and_kill_9(member: Process) -> None:
    member.start()
    member.wait_for(READY)
    with grpc.insecure_channel(member.endpoint) as channel:
        put = channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=pb.PutRequest.SerializeToString,
            response_deserializer=pb.PutResponse.FromString,
        )
        for number in range(50):
            put(pb.PutRequest(key=b"k%d" % number, value=b"v"), timeout=10)
    member.kill()
    member.start()
    member.wait_for(READY)
    with grpc.insecure_channel(member.endpoint) as channel:
        get = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=pb.RangeRequest.SerializeToString,
            response_deserializer=pb.RangeResponse.FromString,
        )
        found = get(pb.RangeRequest(key=b"k", range_end=b"l", count_only=True), timeout=10)
        assert found.count == 50
    status = member.end()
    assert status == 0


async def test_a_thousand_watches_end_at_the_stop(member: Process) -> None:
    member.start()
    await asyncio.to_thread(member.wait_for, READY)
    async with grpc.aio.insecure_channel(member.endpoint) as channel:
        watch = channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=pb.WatchRequest.SerializeToString,
            response_deserializer=pb.WatchResponse.FromString,
        )
        calls = [watch() for _ in range(1000)]
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
        await asyncio.gather(*(call.write(request) for call in calls))
        created = await asyncio.gather(*(call.read() for call in calls))
        assert all(response.created for response in created)
        status = await asyncio.to_thread(member.end)
        assert status == 0
        assert {await call.code() for call in calls} == {grpc.StatusCode.UNAVAILABLE}


async def test_a_halted_node_ends_the_process_with_its_reason(tmp_path: Path) -> None:
    async with running_member(tmp_path) as (server, _):
        waiting = asyncio.create_task(server.wait_halted())
        server.node.halt("the disk is on fire")
        assert await asyncio.wait_for(waiting, 5) == "the disk is on fire"


async def test_auto_compaction_keeps_the_retained_revisions(tmp_path: Path) -> None:
    flags = ("--auto-compaction-mode=revision", "--auto-compaction-retention=3")
    async with running_member(tmp_path, *flags) as (server, address):
        async with grpc.aio.insecure_channel(address) as channel:
            put = channel.unary_unary(
                "/etcdserverpb.KV/Put",
                request_serializer=pb.PutRequest.SerializeToString,
                response_deserializer=pb.PutResponse.FromString,
            )
            for _ in range(10):
                await put(pb.PutRequest(key=b"k", value=b"v"))
        await server.compactor.check(0.0)
        assert server.machine.store.compact_revision == 11 - 3


@pytest.mark.interop
async def test_real_etcdctl(tmp_path: Path) -> None:
    etcdctl = require_program("etcdctl")

    async def run(*words: str) -> str:
        process = await asyncio.create_subprocess_exec(
            etcdctl,
            *("--endpoints", address, *words),
            env=os.environ | {"ETCDCTL_API": "3"},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await asyncio.wait_for(process.communicate(), 20)
        assert process.returncode == 0, (words, err.decode())
        return out.decode() + (err.decode() if words[0] == "endpoint" else "")

    async with running_member(tmp_path) as (server, address):
        assert await run("put", "foo", "bar") == "OK\n"
        assert await run("put", "foo2", "bar2") == "OK\n"
        assert await run("get", "--prefix", "foo") == "foo\nbar\nfoo2\nbar2\n"
        assert await run("del", "foo2") == "1\n"
        lease = (await run("lease", "grant", "60")).split()[1]
        assert "granted with TTL(60s)" in await run("lease", "timetolive", lease)
        assert "keepalived with TTL(60)" in await run("lease", "keep-alive", lease, "--once")
        assert "compacted revision 3" in await run("compaction", "3")
        assert "is healthy" in await run("endpoint", "health")
        assert ETCD_VERSION in await run("endpoint", "status")
        assert ", started, default, " in await run("member", "list")
        assert await run("alarm", "list") == ""
        assert "Finished defragmenting" in await run("defrag")
        saved = tmp_path / "saved.db"
        await run("snapshot", "save", str(saved))
        assert saved.stat().st_size % 512 == 32  # pages and a SHA-256
        await wait_until(lambda: server.services.grpc.open_calls == 0)


def test_locks_are_released_with_the_process(member: Process, tmp_path: Path) -> None:
    member.start("--engine=local")
    member.wait_for(READY)
    with (tmp_path / "data/member/lock").open() as lock:
        with pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        member.kill()
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
