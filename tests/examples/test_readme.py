"""The programs in the READMEs and in docs/library/MACHINES.md run without changes."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

import statemachines
from consensus import Replica
from tests.examples.readme import ROOT, programs, save_programs
from tests.interop import free_ports
from tests.waiting import wait_until_sync


@pytest.mark.slow
@pytest.mark.parametrize("readme", ["README.md", "README.zh-CN.md"])
def test_the_first_program_keeps_its_count(readme: str, tmp_path: Path) -> None:
    save_programs(tmp_path, *programs(readme))
    command = [sys.executable, "member.py", f"127.0.0.1:{free_ports(1)[0]}"]
    for total in (5, 10):
        done = subprocess.run(command, cwd=tmp_path, input="", capture_output=True, text=True)
        assert (done.stdout, done.stderr) == (f"{total}\n", "")


def test_the_examples_of_ready_made_machines(tmp_path: Path) -> None:
    text = (ROOT / "docs/library/MACHINES.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \| [^|]+ \| `((\w+)\..*)` \|$", text, re.MULTILINE)
    replica = Replica(f"127.0.0.1:{free_ports(1)[0]}", directory=tmp_path)
    proxies = {name: replica.replicate(getattr(statemachines, kind)()) for kind, _, name in rows}
    with replica:
        assert sum(eval(call, proxies) is not None for _, call, _ in rows) == 9


LOAD = """
import asyncio
async def load():
    for _ in range(50):
        await asyncio.gather(*(counter.add.aio(1) for _ in range(500)))
if sys.stdin.readline() == "load\\n":
    asyncio.run(load())
print(counter.read(), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("style", ["plain", "attrs"])
def test_the_first_program_survives_the_kill_of_all_members(style: str, tmp_path: Path) -> None:
    machine, program = programs("README.md")
    program = re.sub(r" +print\(counter.add.*", lambda _: textwrap.indent(LOAD, " " * 4), program)
    if style == "attrs":
        header = "import attrs\n@attrs.define\nclass Counter(MethodMachine):\n    value: int = 0"
        machine = re.sub(r"class Counter.*?value = 0", header, machine, flags=re.DOTALL)
    save_programs(tmp_path, machine, program)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "cwd": tmp_path}
    for orders in ["load"], ["read"] * 3:
        with contextlib.ExitStack() as stack:
            commands = [[sys.executable, "member.py", own, *addresses] for own in addresses]
            members = [stack.enter_context(subprocess.Popen(each, **pipes)) for each in commands]
            for member in members:
                stack.callback(member.kill)
            for member, order in zip(members, orders, strict=False):
                print(order, file=member.stdin, flush=True)
                assert member.stdout.readline() == "25000\n"
            wait_until_sync(lambda: any(tmp_path.rglob("*.snap")))


def test_the_small_distribution_shows_the_first_program() -> None:
    assert programs("library/README.md") == programs("README.md")


@pytest.mark.parametrize("readme", ["README.md", "README.zh-CN.md", "library/README.md"])
def test_no_command_has_a_comment(readme):
    """An interactive zsh would pass its words as arguments."""
    commands = [line for line in (ROOT / readme).read_text().splitlines() if line.startswith("$ ")]
    assert commands and not [command for command in commands if "#" in command]
