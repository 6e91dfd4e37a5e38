"""Each program with an embedded member shuts down cleanly on SIGTERM."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from consensus.launcher.ports import free_addresses
from tests.examples.product import replace_in
from tests.examples.readme import ROOT, programs, save_programs
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter]


def wait_until_reading(process):
    """Wait until the main thread is blocked on its input, if the system shows that.

    ``sys.stdin.read()`` runs no handler for a signal that arrives between its system calls.
    """
    call = Path(f"/proc/{process.pid}/syscall")  # the second field is the file descriptor
    with contextlib.suppress(OSError):
        wait_until_sync(lambda: call.read_text().split()[1:2] == ["0x0"], 60)


def terminate_after_first_line(directory, *arguments, typed="", main_reads=False):
    """Return the first line of a program, which must then exit normally with its input open."""
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    variables = os.environ | {"PYTHONPATH": str(ROOT), "TMPDIR": str(directory)}
    command = [sys.executable, "-u", *arguments]
    with subprocess.Popen(command, cwd=directory, env=variables, text=True, **pipes) as process:
        try:
            print(typed, file=process.stdin, flush=True)
            line = process.stdout.readline()
            if main_reads:
                wait_until_reading(process)
            process.terminate()
            assert (process.wait(60), process.stderr.read()) == (0, "")
        finally:
            process.kill()
    return line


@pytest.mark.parametrize("readme", ["README.md", "README.zh-CN.md"])
def test_the_first_program_can_be_upgraded_after_sigterm(readme, tmp_path):
    machine, program = programs(readme)
    (address,) = free_addresses(1)
    for label, total in ("first", 5), ("second", 10):
        bases = f"(MethodMachine, label={label!r}, auto_switch=True)"
        save_programs(tmp_path, machine.replace("(MethodMachine)", bases), program)
        line = terminate_after_first_line(tmp_path, "member.py", address, main_reads=True)
        assert line == f"{total}\n"


@pytest.mark.parametrize(("name", "typed"), [("auction", "vase ada 5"), ("workers", "ada 5")])
def test_an_application_exits_normally(name, typed, tmp_path):
    arguments = "-m", f"examples.{name}", *free_addresses(1)
    assert terminate_after_first_line(tmp_path, *arguments, typed=typed)


def test_the_group_of_the_short_examples_removes_its_data(tmp_path):
    program = """
import asyncio
from examples.machines.group import run
from statemachines import Locks

async def wait(*proxies):
    print("running")
    await asyncio.Event().wait()

run(Locks, wait)
"""
    assert terminate_after_first_line(tmp_path, "-c", program) == "running\n"
    assert list(tmp_path.iterdir()) == []


def test_the_group_of_the_short_examples_notices_a_signal_that_interrupts_no_call(tmp_path):
    """That also happens if the signal arrives just before the event loop begins to wait."""
    program = """
import asyncio, signal, threading
from examples.machines.group import run
from statemachines import Locks

async def wait(*proxies):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # another thread gets it
    threading.Timer(0.1, print, ["running"]).start()
    await asyncio.Event().wait()

run(Locks, wait)
"""
    assert terminate_after_first_line(tmp_path, "-c", program) == "running\n"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "server",
    [
        "uvicorn examples.web.fastapi_app:app --host {} --port {}",
        "gunicorn examples.web.flask_app:app --threads 8 --bind {}:{}",
    ],
    ids=["fastapi", "flask"],
)
def test_a_web_server_can_be_upgraded_after_sigterm(server, tmp_path):
    web = shutil.copytree(ROOT / "examples/web", tmp_path / "examples/web")
    (web.parent / "__init__.py").touch()
    address, web_address = free_addresses(2)
    url = f"http://{web_address}/visits/home"
    command = [sys.executable, "-m", *server.format(*web_address.split(":")).split()]
    variables = os.environ | {"ADDRESS": address, "MEMBERS": address, "HOME": str(tmp_path)}

    def answers():
        with contextlib.suppress(httpx.ConnectError):
            return http.get(url).is_success
        return False

    with httpx.Client(timeout=60, trust_env=False, headers={"Connection": "close"}) as http:
        for total in 1, 2:
            with subprocess.Popen(command, cwd=tmp_path, env=variables) as process:
                try:
                    wait_until_sync(answers, 60)
                    http.post(url).raise_for_status()
                    assert http.get(url).json() == {"total": total}
                finally:
                    process.terminate()
            replace_in(web / "visits.py", "class Visits", "# The next release\nclass Visits")
