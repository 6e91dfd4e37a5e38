"""A running member of release 0.1.0 is refused; its data work once it is upgraded."""

import asyncio
import sys

import pytest
from structlog.testing import capture_logs

from consensus import Node
from consensus.engines.native import NativeEngine
from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.transport.handshake import too_old
from statemachines import Counter
from tests.interop import free_ports
from tests.waiting import wait_until


@pytest.mark.slow
async def test_neither_connection_is_used_and_both_ways_forward_are_named(old, tmp_path):
    a, b, client = (f"127.0.0.1:{port}" for port in free_ports(3))

    def node(name):
        engine = NativeEngine(name, {"a": a, "b": b}, tmp_path / name, cluster="Counter")
        return Node(Counter(), engine)

    other = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "consensus.cli", "serve", "statemachines:Counter", "--name=b"),
        *(f"--initial-cluster=a=http://{a},b=http://{b}", f"--data-dir={tmp_path}/b"),
        *(f"--listen-peer-urls=http://{b}", f"--listen-client-urls=http://{client}"),
        cwd=old.tree,
    )
    async with node("a") as present:
        try:
            with capture_logs() as logs:

                def reasons():
                    return {e["event"]: e["reason"] for e in logs if "0.1.0" in e.get("reason", "")}

                await wait_until(lambda: len(reasons()) == 2, 90, "both directions are refused")
        finally:
            other.kill()
            await other.wait()
        for reason in reasons().values():
            assert "to 0.2.0 first" in reason and "stop all members" in reason
        assert (present.status().engine.term, present.engine.peer_releases()) == (0, {})
        async with node("b"):
            assert (await present.propose(Counter.encode("add", amount=2), 60)).result == 2


@pytest.mark.slow
@pytest.mark.parametrize("password", [None, "secret"])
@pytest.mark.parametrize("old_one_connects", [True, False])
async def test_the_pysyncobj_engine_refuses_it_too(old, old_one_connects, password, tmp_path):
    client, *peers = (f"127.0.0.1:{port}" for port in free_ports(3))
    a, b = sorted(peers, reverse=not old_one_connects)  # the greater address connects
    (tmp_path / "password").write_text(password or "")

    def node(name):
        engine = PySyncObjEngine(name, {"a": a, "b": b}, tmp_path / name, password=password)
        return Node(Counter(), engine)

    other = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "consensus.cli", "serve", "statemachines:Counter", "--name=b"),
        *(f"--initial-cluster=a=http://{a},b=http://{b}", f"--data-dir={tmp_path}/b"),
        *(f"--listen-peer-urls=http://{b}", f"--listen-client-urls=http://{client}"),
        *("--engine=pysyncobj", *[f"--peer-password-file={tmp_path}/password"][: bool(password)]),
        cwd=old.tree,
    )
    with capture_logs() as logs:
        async with node("a") as present:

            def reasons():
                return [each["reason"] for each in logs if "0.1.0" in each.get("reason", "")]

            def has_leader():
                return present.status().engine.leader is not None

            try:
                await wait_until(lambda: any(reasons()) or has_leader(), 90, "the peers have met")
            finally:
                other.kill()
                await other.wait()
            assert not has_leader()
            assert reasons() == [too_old("b")]
            async with node("b"):
                assert (await present.propose(Counter.encode("add", amount=2), 60)).result == 2
