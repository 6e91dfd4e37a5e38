"""A member does not start in a process that uWSGI is about to fork."""

import importlib.util
import signal
import subprocess
import sys
from types import ModuleType

import httpx
import pytest

from consensus.launcher.ports import free_addresses
from consensus.runtime.system.forks import uwsgi_will_fork

pytestmark = [
    pytest.mark.slow,
    pytest.mark.new_interpreter,
    pytest.mark.skipif(not importlib.util.find_spec("pyuwsgi"), reason="pyuwsgi needs Linux"),
]

APPLICATION = """
from consensus import Replica
from statemachines import Counter

replica = Replica({peer!r})
counter = replica.replicate(Counter())
replica.start()
print("started", flush=True)


def application(environ, start_response):
    start_response("200 OK", [])
    return [b"%d" % counter.add(5)]
"""


@pytest.fixture
def uwsgi(tmp_path):
    """Yields a function that starts uWSGI with these flags, and returns its process and URL."""
    started = []

    def start(flags):
        peer, web = free_addresses(2)
        (tmp_path / "web.py").write_text(APPLICATION.format(peer=peer))
        program = [sys.executable, "-c", "import pyuwsgi; pyuwsgi.run()"]
        command = [*program, "--http-socket", web, "--module", "web", "--need-app", *flags.split()]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        started.append(subprocess.Popen(command, cwd=tmp_path, **output))
        return started[-1], f"http://{web}"

    yield start
    for process in started:
        process.send_signal(signal.SIGINT)  # SIGTERM would reload it
        process.communicate(timeout=60)


@pytest.mark.parametrize("flags", ["--master", "--processes 2"])
def test_a_member_is_rejected_before_the_fork(uwsgi, tmp_path, flags):
    process, _ = uwsgi(flags)
    output, _ = process.communicate(timeout=60)
    assert "ConfigError: uWSGI is about to fork" in output and "--lazy-apps" in output
    assert not [*tmp_path.glob("*.raftyard")]


@pytest.mark.parametrize("flags", ["--master --lazy-apps", ""])
@pytest.mark.drill("refusal: uWSGI is about to fork this process")
def test_a_member_runs_in_the_only_worker(uwsgi, flags):
    process, url = uwsgi(flags)
    assert "started\n" in iter(process.stdout.readline, "")
    assert httpx.get(url, timeout=60, verify=False).text == "5"


def test_a_program_may_have_its_own_module_of_that_name(monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", ModuleType("uwsgi"))
    assert not uwsgi_will_fork()
