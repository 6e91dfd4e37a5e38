"""A running member of release 0.1.0 is refused; its data work once it is upgraded."""

import asyncio
import sys

import pytest
from structlog.testing import capture_logs

from consensus import Node
from consensus.engines.native import NativeEngine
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
