"""``raftyard check`` shows its steps, and says what wait follows from their durations."""

import os
import re
import select
import subprocess
import sys

import pytest

from consensus.cli.deploy import checker
from consensus.cli.deploy import progress as display
from consensus.cli.deploy.checker import describe_durations
from consensus.cli.output import protect_streams
from consensus.runtime.progress import COPYING, LOADING, MIGRATING
from tests.consensus.cli.terminals import read_all
from tests.consensus.hosting.shop import declare
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release
from tests.waiting import wait_until_sync

TIMEOUT_S = 90
FILL = """@command
    def fill(self):
        for number in range(1200):
            self.rows[number] = Person(str(number))
"""
MIGRATION = """@migration(2)
    def visit(self):
        import os, time
        for row in self.rows.values():
            row.mail += "@"
        while not os.path.exists("seen"):
            time.sleep(0.05)
"""
VERSION = ("(MethodMachine)", '(MethodMachine, label="v2", version=2)')
IMPORT = ("context, query", "context, migration, query")
MIGRATED = {LOADING: 2.0, COPYING: 1.0, MIGRATING: 3.0}


@pytest.mark.parametrize(
    ("seconds", "is_switch", "wait"),
    [
        (MIGRATED, True, "restart of the members and about 9.0 s"),
        ({LOADING: 2.0, COPYING: 1.0}, True, "restart of the members and about 2.0 s"),
        (MIGRATED, False, "commands wait about 3.0 s"),
        ({LOADING: 2.0}, False, "at startup"),
    ],
)
def test_the_wait_follows_from_the_steps(seconds, is_switch, wait):
    assert wait in describe_durations(seconds, is_switch=is_switch)


def test_a_long_migration_gets_a_limit_for_its_trial():
    assert "--trial-timeout" not in describe_durations(MIGRATED, is_switch=True)
    long = MIGRATED | {COPYING: 50.0, MIGRATING: 400.0}
    assert describe_durations(long, is_switch=True).endswith("--trial-timeout 900")


def test_without_a_terminal_lines_are_printed(monkeypatch, capsys):
    monkeypatch.setattr(display, "LINE_S", 0.01)
    printed = []

    def has_line():
        printed.append(capsys.readouterr().err)
        return re.search(r"loading the data: 1,500 rows, \d+ s\n", "".join(printed))

    with display.shown_progress() as progress, progress.step(LOADING):
        progress.add_rows(1500)
        wait_until_sync(has_line)
    assert "\r" not in "".join(printed)


def test_progress_is_erased_on_a_terminal_that_escapes_control_characters(monkeypatch):
    terminal, other_end = os.openpty()
    with open(terminal, "rb", 0) as screen, open(other_end, "w") as stream:
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stdout", None)
            patch.setattr(sys, "stderr", stream)
            protect_streams()
            display.erase_progress()
            print("stored\rtext", file=sys.stderr)
        assert re.fullmatch(rb"\r +\rstored\\u000dtext\r\n", screen.readline())


@pytest.mark.slow
def test_a_terminal_shows_the_rows_of_a_migration(member, release, tmp_path):
    member(release(declare(FILL))).fill()
    member.replica.backup(tmp_path / "backup")
    later = release(declare(FILL), declare(MIGRATION), VERSION, IMPORT)
    command = [sys.executable, "-m", "consensus.cli", "check", f"{later.__name__}:Shop"]
    terminal, other_end = os.openpty()
    shown = b""

    def shows_rows():
        nonlocal shown
        if select.select([terminal], [], [], 0)[0]:
            shown += os.read(terminal, 65536)
        return b"\rmigrating the copy: 1,200 rows" in shown

    with subprocess.Popen(
        [*command, "--against=backup"], cwd=tmp_path, stdout=other_end, stderr=other_end
    ) as process:
        os.close(other_end)
        try:
            wait_until_sync(shows_rows, TIMEOUT_S)
        finally:
            (tmp_path / "seen").touch()
        output = read_all(terminal)
    assert process.returncode == 0, output
    assert re.search(r"time: loading the data takes [\d.]+ s, and migrating it", output)


@pytest.mark.parametrize("is_terminal", [True, False])
def test_only_a_terminal_shows_the_message_of_a_migration(is_terminal, monkeypatch, capsys):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    checker._print_message(KeyError("ann@example.org"))
    printed = capsys.readouterr().err
    assert "KeyError: " in printed and ("ann@example.org" in printed) == is_terminal
