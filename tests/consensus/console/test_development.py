"""``raftyard dev`` follows its source, keeps to itself, and leaves nothing behind."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
from functools import partial
from pathlib import Path

import httpx
import pytest

from consensus.hosting.localgroup import NAMES
from consensus.launcher.ports import is_in_use
from tests.consensus.console.programs import TIMEOUT_S, Console, raftyard
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SHOP = """
import os
from consensus import MethodMachine, command, context, query
from labels import LABEL

class Shop(MethodMachine):
    def __init__(self):
        self.sold = 0

    @command
    def sell(self, count: int):
        self.sold += count
        context.schedule(self.remind, after=3600)

    @command
    def remind(self):
        pass

    @query
    def read(self):
        return f"{LABEL} {self.sold} {[each for each in os.environ if 'RAFTYARD' in each]}"
"""


def processes_in(directory: Path) -> set[int]:
    """Return the running processes with this working directory."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cwd").readlink() == directory:
                found.add(int(process.name))
    return found


def read(console: Console) -> str:
    return console.call("query", method="read")["text"].strip('"')


@pytest.fixture
def project(tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "labels.py").write_text("LABEL = 'one'")
    return tmp_path


def test_members_follow_the_source_and_end_with_a_killed_command(project):
    with (
        socket.create_server(("127.0.0.1", 0)) as other_group,
        raftyard(
            project,
            *("dev", "shop:Shop", "--", "sh", "-c", 'echo "at $RAFTYARD_ENDPOINTS"; sleep 300 &'),
            RAFTYARD_ENDPOINTS=(other := f"127.0.0.1:{other_group.getsockname()[1]}"),
            RAFTYARD_SECRET_FILE=str(project / "missing"),
            RAFTYARD_SECRET="short",
            HTTP_PROXY=f"http://{other}",
        ) as console,
    ):
        endpoints = console.wait_for(r"\nat (\S+)\n")[1].split(",")
        assert console.call("command", method="sell", arguments={"count": "3"})["index"]
        assert read(console) == "one 3 []"
        first_processes = processes_in(project)

        (project / "labels.py").write_text("LABEL = = 'two'")
        console.wait_for(r'(?s)refused.*labels.py", line 1.*SyntaxError')
        (project / "shop.py").write_text(SHOP.replace("remind", "renamed"))
        (project / "labels.py").write_text("LABEL = 'two'")
        console.wait_for(r"(?s)cannot use the data.*remind")
        assert console.call("report")["development"]["release"]["state"] == "refused"
        assert read(console) == "one 3 []"
        assert first_processes <= processes_in(project)

        # This release passes the check, and fails in a member.
        (project / "labels.py").write_text(
            "import sys; LABEL = 'two'; assert 'serve' not in sys.argv"
        )
        (project / "shop.py").write_text(SHOP)
        console.wait_for(r"(?s)do not run the new source.*AssertionError")

        (project / "labels.py").write_text("LABEL = 'two'")
        console.wait_for("All members run the new source")
        assert read(console) == "two 3 []"

        console.process.kill()
        wait_until_sync(lambda: not processes_in(project), TIMEOUT_S)
        assert {each.name for each in project.iterdir()} == {"shop.py", "labels.py", "console.log"}
        assert len(endpoints) == 3
        # A killed process loses its working directory before the kernel closes its sockets.
        wait_until_sync(lambda: not any(map(is_in_use, endpoints)), TIMEOUT_S)
        other_group.setblocking(False)
        with pytest.raises(BlockingIOError):
            other_group.accept()


FARM = """
import pathlib, time
from consensus import command, query
from statemachines import SqliteMachine

class Farm(SqliteMachine, label=pathlib.Path("rates.py").read_text()):
    migrations = [path.read_text() for path in sorted(pathlib.Path("sql").iterdir())]

    @command
    def grow(self):
        from rates import RATE
        print("grows by", RATE)
        while RATE < 0:
            time.sleep(1)
        self.db.execute("INSERT INTO grain VALUES (?)", [100 // RATE])

    @query
    def read(self):
        return [row[0] for row in self.db.execute("SELECT * FROM grain")]
"""


def test_edits_leave_one_state_and_failures_are_shown_once(tmp_path):
    """``grow`` imports its rate, so every running member must apply it before the next edit."""
    (tmp_path / "farm.py").write_text(FARM)
    (tmp_path / "rates.py").write_text("RATE = 1")
    (tmp_path / "sql").mkdir()
    (tmp_path / "sql/1.sql").write_text("CREATE TABLE grain (amount)")

    def set_rate(rate):
        edit(console, tmp_path / "rates.py", f"RATE = {rate}")

    def states(count=3):
        running = endpoints[:count]
        return [post(at, "/query", method="read", timeout_s=30)["result"] for at in running]

    with raftyard(tmp_path, "dev", "farm:Farm") as console:
        endpoints = console.wait_for(r"ENDPOINTS=(\S+)")[1].split(",")
        console.call("kill", name="cas")
        grow = partial(post, endpoints[0], "/propose", method="grow", idempotency_key="first")
        wait_until_sync(lambda: grow()["outcome"] == "applied", TIMEOUT_S)  # cas may have led
        assert states(2) == [[100]] * 2
        set_rate(0)
        assert states() == [[100]] * 3

        console.call("command", method="grow")
        assert states() == [[100]] * 3
        set_rate(-1)
        assert console.output.count("grows by 0") == 1
        assert console.output.count("ZeroDivisionError: ") == 1

        post(endpoints[0], "/propose", method="grow", timeout_s=1)
        console.wait_for("grows by -1")
        set_rate(2)
        assert states() == [[100, 50]] * 3

        (tmp_path / "sql/2.sql").write_text("DROP TABLE missing")
        console.wait_for(r"(?s)No member was restarted.*no such table")
        assert states() == [[100, 50]] * 3
        console.call("reset")
        assert states() == [[]] * 3


GUESTS = """
import sys
from consensus import MethodMachine, command, migration, query

class Guests(MethodMachine):
    def __init__(self):
        self.names = []

    @command
    def invite(self, name: str):
        self.names.append(name)

    @query
    def read(self):
        return " ".join(self.names)
"""
MIGRATION = """
    @migration(2)
    def convert(self):
        self.names.reverse()
        assert "serve" not in sys.argv
"""


def post(endpoint, path, **body):
    url = f"http://{endpoint}{path}"
    return httpx.post(url, json=body, timeout=TIMEOUT_S, trust_env=False, verify=False).json()


def edit(console: Console, path: Path, source: str, outcome: str = "All members run") -> None:
    count = console.output.count(outcome) + 1
    path.with_name("edited").write_text(source)
    path.with_name("edited").replace(path)
    console.wait_for("(?s)" + ".*?".join([outcome] * count))


@pytest.mark.drill("refusal: dev refuses a source")
def test_killed_members_and_failed_migrations_leave_the_acknowledged_state(tmp_path):
    def invite(name):
        call = {"method": "invite", "args": {"name": name}, "idempotency_key": name}
        propose = partial(post, endpoints[2], "/propose", **call)
        wait_until_sync(lambda: propose()["outcome"] == "applied", TIMEOUT_S)

    def states():
        return {post(at, "/query", method="read", timeout_s=30)["result"] for at in endpoints}

    path = tmp_path / "guests.py"
    path.write_text(GUESTS)
    with raftyard(tmp_path, "dev", "guests:Guests") as console:
        endpoints = console.wait_for(r"ENDPOINTS=(\S+)")[1].split(",")
        invite("ann")
        console.call("kill", name=NAMES[0])
        invite("bob")
        edit(console, path, GUESTS.replace("append(name)", "append(name.title())"))
        invite("cid")
        assert states() == {"ann bob Cid"}
        assert "cannot switch" not in console.output

        for name in NAMES[:2]:
            console.call("kill", name=name)
        edit(console, path, GUESTS)
        assert states() == {"ann bob Cid"}

        source = GUESTS.replace("(MethodMachine)", "(MethodMachine, version=2)") + MIGRATION
        edit(console, path, source, "A migration was not applied")
        edit(console, path, source.replace("assert", "#"))
        invite("dan")
        assert states() == {"Cid bob ann dan"}
        assert not console.call("report")["report"]["problems"]


MISTAKES = """
import logging, time
from consensus import MethodMachine, Refused, command, query

log = logging.getLogger("visits")
log.info("imported")
CACHE = []

class Visits(MethodMachine):
    def __init__(self):
        self.seen = {}

    @command
    def visit(self, user: str):
        log.debug("hidden")
        log.info("visit of %s", user)
        CACHE.append(user)  # raftyard: allow
        self.seen[user] = time.time()  # raftyard: allow
        return user

    @query
    def read(self):
        return "read"
"""


def test_mistakes_and_records_are_shown_once_and_change_no_result(tmp_path):
    (tmp_path / "visits.py").write_text(MISTAKES)
    with raftyard(tmp_path, "dev", "visits:Visits") as console:
        assert read(console) == "read"
        for user in "ada", "bob":
            answer = console.call("command", method="visit", arguments={"user": user})
            assert answer["text"] == f'"{user}"'
        console.wait_for(r"\d \[info +\] visit of bob +\[visits\]")
        console.wait_for("visits.CACHE has changed")
        console.wait_for(r"error state-differs: .*Visits.seen .*\n.*Reset data")
        for text in "imported", "visit of ada", "CACHE has", "Visits.seen":
            assert console.output.count(text) == 1, console.output
        assert "hidden" not in console.output
        assert "Back up" not in str(console.call("report")["report"]["problems"])


def test_a_missing_package_names_the_environment(project):
    (project / "labels.py").write_text("import absent")
    with run_dev(project) as process:
        errors = process.communicate(timeout=TIMEOUT_S)[1]
    assert 'labels.py", line 1' in errors
    assert f"environment {sys.prefix}. Install absent there" in errors


def test_a_project_that_is_its_own_environment_is_watched(project):
    program = (
        "import os, site, sys, consensus.console.sources as sources\n"
        "sys.prefix = os.getcwd()\n"
        "site.getsitepackages = lambda: [sys.prefix]  # as on Windows\n"
        "sources.record_sources(print)\n"
        "import labels"
    )
    assert b"labels.py" in subprocess.check_output([sys.executable, "-c", program], cwd=project)


def test_another_engine_begins_without_data_after_an_edit(tmp_path):
    path = tmp_path / "guests.py"
    path.write_text(GUESTS)
    with raftyard(tmp_path, "dev", "guests:Guests", "--engine", "local") as console:
        console.call("command", method="invite", arguments={"name": "ann"})
        assert read(console) == "ann"
        edit(console, path, GUESTS.replace("[]", "['host']"))
        assert read(console) == "host"
        assert "without data" in console.output


def test_a_member_does_not_import_a_module_that_others_had_before_an_edit(project):
    def run():
        program = (
            "import pathlib, consensus.console.sources as sources\n"
            "sources.require_same_sources(pathlib.Path())\n"
            "import labels"
        )
        return subprocess.run([sys.executable, "-c", program], cwd=project, check=False).returncode

    assert run() == run() == 0
    (project / "labels.py").write_text("LABEL = 'second'")
    assert run() == 1


def test_the_application_reads_the_terminal(project):
    keyboard, terminal = os.openpty()
    application = [sys.executable, "-c", "answer = 6; breakpoint()"]
    command = [sys.executable, "-m", "consensus.cli", "dev", "shop:Shop", "--", *application]
    with (project / "output").open("wb") as output:
        process = subprocess.Popen(
            ["setsid", "--ctty", *command], cwd=project, stdin=terminal, stdout=output
        )
    try:
        os.write(keyboard, b"p f'it is {answer * 7}'\n")
        wait_until_sync(lambda: "it is 42" in (project / "output").read_text(), TIMEOUT_S)
        os.write(keyboard, b"\x03")
        assert process.wait(TIMEOUT_S) == 0
        wait_until_sync(lambda: not processes_in(project), TIMEOUT_S)
    finally:
        process.kill()
        process.wait()
        os.close(keyboard)
        os.close(terminal)


def run_dev(project: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "consensus.cli", "dev", "shop:Shop"],
        cwd=project,
        env={**os.environ, "TMPDIR": str(project)},
        stderr=subprocess.PIPE,
        text=True,
    )


def test_a_source_with_an_error_is_shown_at_the_start(project):
    (project / "labels.py").write_text("LABEL = 1 / 0")
    with run_dev(project) as process:
        errors = process.communicate(timeout=TIMEOUT_S)[1]
    assert process.returncode == 1
    assert 'labels.py", line 1' in errors
    assert "consensus" not in errors.replace(str(project), "")
    assert not processes_in(project)


@pytest.mark.new_interpreter
def test_ctrl_c_ends_an_import_that_hangs(project):
    (project / "labels.py").write_text("import time; open('began', 'w'); time.sleep(300)")
    with run_dev(project) as process:
        try:
            wait_until_sync((project / "began").exists, TIMEOUT_S)
        finally:
            process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=TIMEOUT_S) == (None, "")
    assert process.returncode == 0
    wait_until_sync(lambda: not processes_in(project), TIMEOUT_S)
    assert not list(project.glob("raftyard-dev-*"))


ROW_MIGRATION = """
    @staticmethod
    @migration(2, rows="names")
    def convert(key, name):
        return name.upper()
"""


def test_an_edit_with_a_row_migration_converts_the_table(tmp_path):
    source = GUESTS.replace("MethodMachine,", "MethodMachine, Table,").replace("[]", "Table()")
    source = source.replace(".append(name)", "[0] = name").replace("names)", "names.values())")
    path = tmp_path / "guests.py"
    path.write_text(source)
    with raftyard(tmp_path, "dev", "guests:Guests") as console:
        endpoint = console.wait_for(r"ENDPOINTS=([^,\s]+)")[1]
        invite = partial(post, endpoint, "/propose", method="invite", args={"name": "ann"})
        wait_until_sync(lambda: invite()["outcome"] == "applied", TIMEOUT_S)
        source = source.replace("(MethodMachine)", "(MethodMachine, version=2)")
        edit(console, path, source + ROW_MIGRATION)
        assert post(endpoint, "/query", method="read", timeout_s=30)["result"] == "ANN"
