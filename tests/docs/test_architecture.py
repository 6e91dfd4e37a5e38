"""What the architecture page tells an auditor agrees with the code."""

import re
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.docs.manual import ROOT

PACKAGE = ROOT / "consensus"
PAGE = (ROOT / "docs/project/ARCHITECTURE.md").read_text()
SECTION = PAGE.split("\n## Auditing the Raft layer\n")[1].split("\n## ")[0]
SIZES, LOADED = (
    [row.split(" | ") for row in table.splitlines()[2:]]
    for table in re.findall(r"(?m)(?:^\|.*\n)+", SECTION)
)
PROGRAM = """
import asyncio, sys
from store import Store
from consensus import Node
from consensus.engines.native import NativeEngine

async def main():
    async with Node(Store(), NativeEngine("a", {"a": sys.argv[1]}, sys.argv[2])) as node:
        await node.propose(b"set a 1", 60)
        await node.query(b"a", timeout_s=60)

asyncio.run(main())
print(*(module.__file__ for name, module in sys.modules.items() if name.startswith("consensus")))
"""


def files_of(cell):
    paths = [PACKAGE / name for name in re.findall(r"`([\w./]+)`", cell)]
    found = {file for path in paths for file in (path.rglob("*.py") if path.is_dir() else [path])}
    return {file for file in found if not file.stem.endswith("_pb2")}


def lines_of(files):
    return sum(file.read_bytes().count(b"\n") for file in files)


@pytest.mark.parametrize(("paths", "lines"), [row[1:3] for row in SIZES])
def test_a_size_is_about_right(paths, lines):
    assert int(lines.replace(",", "")) == pytest.approx(lines_of(files_of(paths)), rel=0.2)


@pytest.mark.slow
@pytest.mark.new_interpreter
def test_a_plain_machine_loads_only_the_listed_modules_from_above_the_raft_layer(tmp_path):
    command = [sys.executable, "-B", "-c", PROGRAM, *free_addresses(1), tmp_path]
    output = subprocess.check_output(command, cwd=ROOT / "examples/raft_alone", text=True)
    above = files_of(SIZES[-2][1] + SIZES[-1][1])
    loaded = {file for file in above if str(file) in output and file.name != "__init__.py"}
    listed = files_of("".join(row[0] for row in LOADED))
    assert loaded == {file for file in listed if file.name != "__init__.py"}
    stated = re.search(r"loads about ([\d,]+) lines", SECTION)[1]
    assert int(stated.replace(",", "")) == pytest.approx(lines_of(loaded), rel=0.2)
