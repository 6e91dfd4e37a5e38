"""Metadata in a group with members of older releases. Release 0.9 does not know it."""

import contextlib
import os
import subprocess
import sys
from datetime import date

import httpx
import pytest

from consensus import LogFilter, SyncClient, proxy, with_options
from consensus.launcher.ports import free_addresses
from tests.upgrade import metadata_program
from tests.upgrade.releases import PRESENT, RELEASE_0_9, RELEASE_0_10, released
from tests.waiting import wait_until_sync

WAIT_S = 90
ADA = {"user": "ada", "traceparent": f"00-{'a' * 32}-{'b' * 16}-01"}
TRACED_CLIENT = """
import sys
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from consensus import SyncClient, proxy, with_options
from tests.upgrade.metadata_program import Files

trace.set_tracer_provider(TracerProvider())
parent = propagate.extract({"traceparent": sys.argv[2], "tracestate": "ot=th:c"})
with SyncClient(sys.argv[1]) as client, trace.get_tracer("a").start_as_current_span("b", parent):
    files, room = proxy(client, Files, timeout_s=90), 1024 - len("tracestate" + "ot=th:c")
    for size in room, room + 1, 1024:
        with_options(files, metadata={"k" * size: ""}).sign()
    assert [each.get("tracestate") for each in files.read()] == ["ot=th:c", None, None]
    assert all("traceparent" in each for each in files.read())
"""


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_tracestate_stays_within_the_limit_of_release_0_10(tmp_path):
    peer, port = free_addresses(2)
    with subprocess.Popen(
        [sys.executable, metadata_program.__file__, tmp_path / "data", port, peer, peer],
        env={**os.environ, "PYTHONPATH": str(released(RELEASE_0_10).tree)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as member:
        try:
            assert member.stdout.readline() == b"started\n"
            command = [sys.executable, "-c", TRACED_CLIENT, port, ADA["traceparent"]]
            subprocess.run(command, cwd=PRESENT.tree, check=True, timeout=2 * WAIT_S)
        finally:
            member.kill()


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_metadata_fails_no_call_and_is_readable_after_the_last_upgrade(tmp_path):
    addresses = free_addresses(6)
    peers, ports = addresses[:3], addresses[3:]

    def start(number, release):
        arguments = [tmp_path / str(number), ports[number], peers[number], *peers]
        process = subprocess.Popen(
            [sys.executable, metadata_program.__file__, *arguments],
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def sign():
        with contextlib.suppress(AttributeError):
            return members[0].sign() is None

    with contextlib.ExitStack() as stack:
        # With two old founders, the new one cannot activate its release as a majority.
        releases = [released(RELEASE_0_9), released(RELEASE_0_9), PRESENT]
        processes = [start(number, release) for number, release in enumerate(releases)]
        assert [each.stdout.readline() for each in processes] == ["started\n"] * 3
        clients = [stack.enter_context(SyncClient(each)) for each in ports]
        members = [
            with_options(proxy(each, metadata_program.Files, timeout_s=WAIT_S), metadata=ADA)
            for each in clients
        ]
        papers = []
        for member, port in zip(members, ports, strict=True):
            for paper in 1, 2, date(2030, 1, 1):
                papers.append(paper)
                assert member.file(paper) == len(papers)
            assert with_options(member, idempotency_key="k", metadata={"via": port}).file(0) == 4
            papers += [0] * (0 not in papers)
            with pytest.raises(AttributeError):
                member.sign()
            body = {"method": "Files.file", "args": {"paper": 0}, "idempotency_key": "k"}
            body |= {"metadata": ADA, "timeout_s": 60}
            response = httpx.post(f"http://{port}/propose", json=body, timeout=90, trust_env=False)
            assert response.json()["result"] == 4
        assert [each.read() for each in members] == [papers] * 3
        logged = clients[2].read_log(LogFilter(command="sign", kind="call"))
        assert [each.metadata for each in logged] == [{}, {}, ADA]
        assert len(clients[0].read_log(LogFilter(command="sign", kind="call"))) == 3
        for number in 0, 1:
            processes[number].communicate(timeout=WAIT_S)
            assert start(number, PRESENT).stdout.readline() == "started\n"
        wait_until_sync(sign, WAIT_S)
        assert [each.read() for each in members] == [[*papers, ADA]] * 3
