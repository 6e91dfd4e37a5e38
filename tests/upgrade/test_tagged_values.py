"""Python types in calls and snapshots wait until no member of the first release is left."""

import asyncio
import runpy
import sys

import pytest

from consensus import InvalidCommand, Node, proxy
from consensus.engines.native import NativeEngine
from tests.interop import free_ports
from tests.upgrade.releases import PRESENT, first_release

MACHINE = """
from collections import defaultdict
from consensus import MethodMachine, command

class Echo(MethodMachine):
    def __init__(self):
        self.counts = defaultdict(int)

    @command
    def echo(self, value):
        return value
"""


@pytest.mark.slow
@pytest.mark.parametrize("upgraded", [False, True])
async def test_tagged_values_need_all_members(upgraded, tmp_path):
    (tmp_path / "echo.py").write_text(MACHINE)
    machine = runpy.run_path(str(tmp_path / "echo.py"))["Echo"]()
    a, b, client = (f"127.0.0.1:{port}" for port in free_ports(3))
    serve = ["env", f"PYTHONPATH={tmp_path}", sys.executable, "-m", "consensus.cli", "serve"]
    serve += ["echo:Echo", "--name=b", f"--initial-cluster=a=http://{a},b=http://{b}"]
    serve += [f"--listen-peer-urls=http://{b}", f"--listen-client-urls=http://{client}"]
    release = PRESENT if upgraded else first_release()
    engine = NativeEngine("a", {"a": a, "b": b}, tmp_path / "a", cluster="Echo")
    other = await asyncio.create_subprocess_exec(
        *serve, f"--data-dir={tmp_path}/b", cwd=release.tree
    )
    try:
        async with Node(machine, engine) as node:
            await node.read_index(90)
            echo = proxy(node, type(machine), timeout_s=20).echo.aio
            assert await echo([1]) == [1]
            assert (b"defaultdict" in b"".join(machine.snapshot().chunks())) == upgraded
            if upgraded:
                assert await echo((1,)) == (1,)
            else:
                with pytest.raises(InvalidCommand, match="until all members are upgraded"):
                    await echo((1,))
    finally:
        other.kill()
        await other.wait()
