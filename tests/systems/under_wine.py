"""The library and kvstore's clients run with Windows' Python under Wine.

The gate runs this file alone, in the stage ``windows``. Under Wine most system calls wait for
another process, so busy cores slow a program down many times.
"""

import pty
import shutil
import subprocess
import sys
import termios

import pytest

from consensus.launcher.ports import ReservedPorts
from kvstore.embed import EmbeddedMember
from tests.consensus.cli.terminals import read_all
from tests.interop import unavailable
from tests.systems.wine import HOME, Wine

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

ADD_A_ROW = """
import sys
from consensus import Replica
from statemachines import Counter
from statemachines.sqlite import Database, dbapi
address, directory, *backup = sys.argv[1:]
replica = Replica(address, directory=directory, restore=backup[0] if backup else None)
counter = replica.replicate(Counter())
database = replica.replicate(Database())
with replica:
    connection = dbapi.connect(database, isolation_level=None, timeout=60)
    connection.execute("CREATE TABLE IF NOT EXISTS t (n)")
    connection.execute("INSERT INTO t VALUES (?)", [counter.add()])
    print("rows:", *(n for n, in connection.execute("SELECT n FROM t")))
    replica.backup("moved.backup")
"""

WRITE_TO_CONSOLE = r"""
import sys, click
from consensus.cli.output import protect_streams
from consensus.runtime.serverlog.output import stream_output
protect_streams()
print("print:é\a")
click.echo("echo:é\a")
stream_output(sys.__stderr__).write("log:é\n")
"""


@pytest.fixture(scope="module")
def wine(tmp_path_factory):
    if not (shutil.which("wine") and (HOME / "complete").exists()):
        unavailable("Wine or Windows' Python is not installed: run `make setup`")
    with Wine(tmp_path_factory.mktemp("wine")).session() as installed:
        yield installed


def test_the_sample_passes(wine):
    assert " passed" in wine.run("-m", "pytest", "--noconftest", "-q", "tests/systems/sample.py")


def test_the_command_lists_its_subcommands(wine):
    assert "serve" in wine.run("--help", program=wine.scripts / "raftyard.exe")


def test_a_console_shows_letters_and_escapes_control_characters(wine):
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 80))
    with open(theirs, "wb") as terminal:
        streams = dict.fromkeys(["stdin", "stdout", "stderr"], terminal)
        command = ["wine", wine.python, "-c", WRITE_TO_CONSOLE]
        process = subprocess.Popen(command, cwd=wine.checkout, env=wine.environment, **streams)
    with process:
        shown = read_all(ours)
    for line in r"print:é\u0007", r"echo:é\u0007", "log:é":
        assert line in shown


def test_directories_and_backups_move_between_systems(wine, request):
    def on_linux(*arguments):
        command = [sys.executable, *arguments]
        return subprocess.check_output(command, cwd=wine.checkout, text=True, timeout=120)

    ports = ReservedPorts()
    request.addfinalizer(ports.release)
    add = "-c", ADD_A_ROW, ports.reserve()
    assert "rows: 1\n" in on_linux(*add, "first")
    assert "rows: 1 2\n" in wine.run(*add, "first")
    assert "rows: 1 2 3\n" in on_linux(*add, "second", "moved.backup")
    assert "rows: 1 2 3 4\n" in wine.run(*add, "third", "moved.backup")
    assert "rows: 1 2 3 4 5\n" in on_linux(*add, "third")


def test_the_clients_of_kvstore_reach_a_member_on_linux(wine):
    with EmbeddedMember() as member:
        kvctl = "-m", "kvstore.cli.kvctl", f"--endpoints={member.endpoints[0]}"
        kvctl += "--dial-timeout=60s", "--command-timeout=60s"
        put = f"from kvstore.client import Client; Client({member.endpoints}).put('a', 'hello')"
        wine.run(*kvctl, "lock", "--ttl=120", "job", "--", "python", "-c", put)
        assert wine.run(*kvctl, "get", "a") == "a\nhello\n"
        wine.run(*kvctl, "snapshot", "save", "kvstore.backup")
        wine.run(*kvctl, "snapshot", "status", "kvstore.backup")


@pytest.mark.parametrize("command", ["kvstore.cli.server", "chaos.cli run"])
def test_another_command_says_what_it_needs(wine, command):
    (line,) = wine.run("-m", *command.split(), code=1 if "kvstore" in command else 2).splitlines()
    assert line.endswith("on Windows, use WSL")


def test_another_package_says_what_it_needs(wine):
    statements = [
        "import chaos.api",
        "import consensus.engines.pysyncobj",
        "from consensus.syncobj import SyncObj; SyncObj(None, [])",
        "from kvstore.embed import EmbeddedMember; EmbeddedMember()",
    ]
    program = f"for s in {statements}:\n try: exec(s)\n except ImportError as error: print(error)"
    output = wine.run("-c", program)
    assert output.count("on Windows, use WSL") == len(statements), output
