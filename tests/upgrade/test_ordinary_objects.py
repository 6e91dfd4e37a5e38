"""Ordinary objects in calls and snapshots wait until no member of release 0.2.0 is left."""

import asyncio
import runpy
import sys

import pytest

from consensus import InvalidCommand, Node, proxy
from consensus.engines.native import NativeEngine
from tests.interop import free_ports
from tests.upgrade.releases import PRESENT, previous_release
from tests.waiting import wait_until

MACHINE = """
import dataclasses, re
from consensus import MethodMachine, command

@dataclasses.dataclass
class Row:
    number: int

class Echo(MethodMachine):
    rows: list[Row]

    def __init__(self):
        self.rows = [Row(number) for number in range(2_000)]

    @command
    def echo(self, value):
        return value
"""


@pytest.mark.slow
@pytest.mark.parametrize("upgraded", [False, True])
async def test_level_3_needs_all_members(upgraded, tmp_path):
    (tmp_path / "echo.py").write_text(MACHINE)
    module = runpy.run_path(str(tmp_path / "echo.py"))
    machine, pattern = module["Echo"](), module["re"].compile("a")
    a, b, client = (f"127.0.0.1:{port}" for port in free_ports(3))
    serve = ["env", f"PYTHONPATH={tmp_path}", sys.executable, "-m", "consensus.cli", "serve"]
    serve += ["echo:Echo", "--name=b", f"--initial-cluster=a=http://{a},b=http://{b}"]
    serve += [f"--listen-peer-urls=http://{b}", f"--listen-client-urls=http://{client}"]
    release = PRESENT if upgraded else previous_release()
    engine = NativeEngine("a", {"a": a, "b": b}, tmp_path / "a", cluster="Echo")
    other = await asyncio.create_subprocess_exec(
        *serve, f"--data-dir={tmp_path}/b", cwd=release.tree
    )

    def has_columns():
        return b"columns" in b"".join(machine.snapshot().chunks())

    try:
        async with Node(machine, engine) as node:
            await node.read_index(90)
            echo = proxy(node, type(machine), timeout_s=60).echo.aio
            assert await echo((1,)) == (1,)
            if upgraded:
                await wait_until(has_columns, 60)
                assert await echo(pattern) == pattern
            else:
                assert not has_columns()
                with pytest.raises(InvalidCommand, match="until all members are upgraded"):
                    await echo(pattern)
    finally:
        other.kill()
        await other.wait()
