"""The programs in the READMEs and in docs/MACHINES.md run without changes."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

import statemachines
from consensus import Replica
from tests.interop import free_ports

ROOT = Path(__file__).resolve().parents[2]
FIRST_PORTS = ("7001", "7002", "7003")
TIMEOUT_S = 60.0


def programs(readme: str) -> Sequence[str]:
    """Return the Python programs of a page."""
    return re.findall(r"```python\n(.*?)```", (ROOT / readme).read_text(), re.DOTALL)


def added(member: subprocess.Popen[str]) -> int:
    """Return the total that a member printed after its own addition."""
    assert member.stdout is not None
    found = (re.fullmatch(r"(\d+) \d+\n", line) for line in member.stdout)
    return next(int(match[1]) for match in found if match)


@pytest.mark.slow
@pytest.mark.parametrize("readme", ["README.md", "README.zh-CN.md"])
def test_the_first_program_keeps_its_count(readme: str, tmp_path: Path) -> None:
    (program,) = programs(readme)
    (tmp_path / "counter.py").write_text(program)
    command = [sys.executable, "counter.py", f"127.0.0.1:{free_ports(1)[0]}"]
    for total in (5, 10):
        done = subprocess.run(command, cwd=tmp_path, input="", capture_output=True, text=True)
        assert (done.stdout, done.stderr) == (f"{total}\n", "")


def test_the_examples_of_ready_made_machines(tmp_path: Path) -> None:
    text = (ROOT / "docs" / "MACHINES.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \| [^|]+ \| `((\w+)\..*)` \|$", text, re.MULTILINE)
    replica = Replica(f"127.0.0.1:{free_ports(1)[0]}", directory=tmp_path)
    proxies = {name: replica.replicate(getattr(statemachines, kind)()) for kind, _, name in rows}
    with replica:
        assert sum(eval(call, proxies) is not None for _, call, _ in rows) == 9


def test_a_member_inside_a_program(tmp_path: Path) -> None:
    machine, program, _, _ = programs("docs/MACHINES.md")
    for port, free in zip(FIRST_PORTS, free_ports(3), strict=True):
        assert port in program
        program = re.sub(rf"\b{port}\b", str(free), program)
    (tmp_path / "counter.py").write_text(machine)
    (tmp_path / "program.py").write_text(program)
    members = [
        subprocess.Popen(
            [sys.executable, "-u", "program.py", name],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            text=True,
        )
        for name in "abc"
    ]
    try:
        totals = [added(member) for member in members]
    finally:
        for member in members:
            member.kill()
            member.communicate(timeout=TIMEOUT_S)
    assert sorted(totals) == [5, 10, 15]


@pytest.mark.slow
def test_the_guide_to_machines_from_its_first_line_to_its_last(tmp_path: Path) -> None:
    """Its machine is served on three members, called, and put under the contract."""
    text = (ROOT / "docs" / "MACHINES.md").read_text()
    ports = iter(free_ports(6))
    for port in (*FIRST_PORTS, "8001", "8002", "8003"):
        text = re.sub(rf"\b{port}\b", str(next(ports)), text)
    machine, _, client, contract = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    commands = re.findall(r"```console\n(.*?)```", text, re.DOTALL)[0]
    (tmp_path / "counter.py").write_text(machine)
    (tmp_path / "client.py").write_text(client)
    (tmp_path / "test_counter.py").write_text(contract)

    def run(*words: str, **options: Any) -> str:
        done = subprocess.run(
            words, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, **options
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    # The shell forms the members' ports from a digit; here each has one of its own.
    urls = re.findall(r"([abc])=(http://127.0.0.1:\d+)", commands)
    clients = re.findall(r"127.0.0.1:\d+", commands.partition("--endpoints ")[2])
    cluster = ",".join(f"{name}={url}" for name, url in urls)
    raftyard = (sys.executable, "-m", "consensus.cli")
    members = [
        subprocess.Popen(
            [
                *(*raftyard, "serve", "counter:Counter", "--name", name),
                *("--initial-cluster", cluster, "--listen-peer-urls", url),
                *("--listen-client-urls", f"http://{address}"),
            ],
            cwd=tmp_path,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        for (name, url), address in zip(urls, clients, strict=True)
    ]
    try:
        endpoints = ("--endpoints", ",".join(clients), "--timeout", "30")
        assert run(*raftyard, "call", "add", "amount=5", *endpoints) == "5\n"
        assert run(sys.executable, "client.py") == "10 10\n"
    finally:
        for member in members:
            member.kill()
            member.wait()
    assert " passed" in run(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider")
