"""The tutorial shows the files of ``examples/tickets``, and its commands run as written."""

import contextlib
import re
import signal

import pytest

from tests.consensus.console.programs import TIMEOUT_S, raftyard
from tests.docs.manual import ROOT
from tests.examples.reader import Reader, blocks
from tests.interop import require_program

TEXT = (ROOT / "docs/library/TUTORIAL.md").read_text()
FILES = dict(re.findall(r"as `(\w+\.py)`:\n\n```python\n(.*?)```", TEXT, re.DOTALL))


def test_the_files_are_those_of_the_example_without_their_docstrings():
    example = (ROOT / "examples/tickets").glob("*.py")
    assert {path.name: path.read_text().partition("\n\n")[2] for path in example} == FILES


def test_the_commands_need_neither_comments_nor_gnu_sed():
    """An interactive zsh passes a comment to the command as arguments."""
    assert not re.search("#|sed -i", "".join(blocks("TUTORIAL")))


@pytest.fixture
def reader(tmp_path, request):
    interpreter = require_program(getattr(request, "param", "bash"))
    for name, program in FILES.items():
        (tmp_path / name).write_text(program)
    with contextlib.closing(Reader(tmp_path, interpreter)) as shell:
        shell.run("export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS=consensus.pytest_plugin")
        yield shell


@pytest.mark.slow
def test_the_tests_pass_and_find_a_command_that_reads_the_clock(reader):
    assert "2 passed" in reader.follow("TUTORIAL", "Test it")
    reader.run(r"sed -i -e '1i import time' -e '/def reserve/a\        time.time()' tickets.py")
    assert "Tickets.reserve calls time(), whose result differs" in reader.run("pytest -q || true")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("reader", ["bash", "zsh"], indirect=True)
def test_the_service_survives_a_kill_an_edit_a_restore_and_a_deployment(reader, tmp_path):
    def follow(title):
        return reader.follow("TUTORIAL", title)

    command = re.search(r"^\$ raftyard (dev .*)", TEXT, re.MULTILINE)[1]
    with raftyard(tmp_path, *command.replace("8001", "0").split()) as dev:
        ports = re.findall(r":\d+", dev.wait_for(r"RAFTYARD_ENDPOINTS=\S+")[0])
        reader.ports.update(zip((":8001", ":8002", ":8003"), ports, strict=True))
        assert re.search(r'(?s)^null.*"ada".*expire', follow("Run three members"))
        assert re.search(r"(?s)Seat 2: grace.*not available", follow("Add the web front end"))
        assert "Dear alan, seat 3 is yours." in follow("Send the tickets")

        leader = dev.call("report")["report"]["leader"]
        assert "error" not in dev.call("kill", name=leader)
        assert re.search(r"(?s)Seat 3: alan.*Seat 4: barbara", follow("Kill the leader"))
        assert "error" not in dev.call("start_member", name=leader)

        assert '"barbara"' in follow("Save a backup")
        assert "refused, as expected" in follow("Check a release")
        dev.wait_for("All members run the new source")
        assert '"barbara"' in reader.run("raftyard query Tickets.taken")
        dev.process.send_signal(signal.SIGINT)
        assert dev.process.wait(TIMEOUT_S) == 0

    reader.ports.clear()
    reader.run("rm outbox/*")
    assert re.search(r"Seat 3: alan\s+\(paid\)", follow("Restore the backup on permanent members"))
    assert reader.run("raftyard timers").count("Tickets.expire") == 3
    reader.run("rmdir outbox; raftyard call Tickets.pay seat=1")  # the mailer fails for a while
    reader.run("until grep -s FileNotFoundError mailer.out; do sleep 0.2; done; mkdir outbox")
    reader.run("until grep -rs ada outbox; do sleep 0.2; done")
    assert reader.run("cat outbox/*") == "Dear ada, seat 1 is yours.\n"

    deployed = follow("Deploy a changed command")
    counts = re.fullmatch(r"(?: +(\d+) edsger\n)?(?: +(\d+) Edsger\n)?", deployed)
    assert sum(map(int, counts.groups("0"))) == 20
    reader.run("raftyard call Tickets.reserve seat=5 guest=donald")
    assert '"Donald"' in reader.run("raftyard query Tickets.taken")
    follow("Stop the service")
    for log in tmp_path.glob("*.out"):
        text = log.read_text()
        assert text.count("Traceback") == text.count("a job has failed"), text
