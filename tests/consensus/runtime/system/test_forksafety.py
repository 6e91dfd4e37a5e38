"""A program forks while its member runs: the child keeps and changes nothing of the member."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop import free_ports

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0

PROGRAM = """
import asyncio, json, multiprocessing, os, signal, subprocess, sys, time
import uvloop
from consensus import Halted, MethodMachine, Node, command
from consensus.engines.native import NativeEngine
from consensus.engines.pysyncobj import PySyncObjEngine


class Counter(MethodMachine):
    def __init__(self):
        self.value = 0

    @command
    def add(self, amount: int) -> int:
        self.value += amount
        return self.value


async def main(engine, members, directory, how):
    members = json.loads(members)
    nodes = [Node(Counter(), globals()[engine](name, members, f"{directory}/{name}"))
             for name in members]
    for node in nodes:
        await node.start()
    node = nodes[0]
    await node.read_index(timeout_s=30)
    print("value", (await node.propose(Counter.encode("add", amount=1), 30)).result, flush=True)
    if how == "multiprocessing":
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
        child.start()
        print("child", child.pid, flush=True)
    elif how == "subprocess":
        child = subprocess.Popen(["sleep", "600"], close_fds=False)
        print("child", child.pid, flush=True)
    elif how == "return":
        term = node.status().engine.term
        child = os.fork()
        if not child:
            try:
                await node.propose(Counter.encode("add", amount=100))
            except Halted as error:
                assert "forked" in str(error)
                for node in nodes:
                    await node.stop()
                print("child has stopped its nodes", flush=True)
                signal.alarm(2)  # Python has forgotten the running loop, which may never end
                return
            os._exit(7)
        while True:
            await asyncio.sleep(0.05)
            pid, status = os.waitpid(child, os.WNOHANG)
            if pid:
                break
        print("child ended with", os.waitstatus_to_exitcode(status), flush=True)
        for _ in range(20):
            last = (await node.propose(Counter.encode("add", amount=1), 30)).result
        print("value", last, "terms", node.status().engine.term - term, flush=True)
        for node in nodes:
            await node.stop()
        return
    await asyncio.sleep(600 if how != "none" else 0)


run = uvloop.run if sys.argv[1] == "uvloop" else asyncio.run
run(main(*sys.argv[2:]))
"""


@pytest.fixture
def children() -> Iterator[list[int]]:
    """Processes that are ended after the test."""
    pids: list[int] = []
    yield pids
    for pid in pids:
        os.kill(pid, signal.SIGKILL)


def arguments(loop: str, engine: str, members: int, directory: Path) -> list[str]:
    names = ", ".join(
        f'"{name}": "127.0.0.1:{port}"'
        for name, port in zip("abc", free_ports(members), strict=False)
    )
    return [sys.executable, "-c", PROGRAM, loop, engine, f"{{{names}}}", str(directory)]


@pytest.mark.parametrize(
    ("loop", "engine", "how"),
    [
        ("asyncio", "NativeEngine", "multiprocessing"),
        ("uvloop", "NativeEngine", "multiprocessing"),
        ("uvloop", "NativeEngine", "subprocess"),
        ("asyncio", "PySyncObjEngine", "multiprocessing"),
    ],
)
def test_a_member_restarts_while_a_child_of_its_last_process_runs(
    tmp_path: Path, children: list[int], loop: str, engine: str, how: str
) -> None:
    program = arguments(loop, engine, 1, tmp_path)
    with subprocess.Popen([*program, how], stdout=subprocess.PIPE, text=True) as first:
        assert first.stdout is not None
        try:
            for line in first.stdout:
                if line.startswith("child"):
                    children.append(int(line.split()[1]))
                    break
        finally:
            first.kill()
    assert children
    again = subprocess.run([*program, "none"], capture_output=True, text=True, timeout=TIMEOUT_S)
    assert again.returncode == 0, again.stderr
    assert "value 2" in again.stdout
    os.kill(children[0], 0)  # it still lives


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_child_that_continues_like_its_parent_has_no_effect(tmp_path: Path, loop: str) -> None:
    """The child stops its copies of the nodes, and returns to its copy of the event loop."""
    program = arguments(loop, "NativeEngine", 3, tmp_path)
    ended = subprocess.run([*program, "return"], capture_output=True, text=True, timeout=TIMEOUT_S)
    assert ended.returncode == 0, ended.stderr
    assert "child has stopped its nodes" in ended.stdout, ended.stderr
    assert "value 21 terms 0" in ended.stdout
    again = subprocess.run([*program, "none"], capture_output=True, text=True, timeout=TIMEOUT_S)
    assert "value 22" in again.stdout, again.stderr
