"""After a crash, the database and the checkpoint of the other state are at different positions.

``tests/upgrade/stored/sqlite-1.tar.xz`` is the result of ``write_data`` with the first checkpoint,
in format 1 of both.
"""

import tarfile
from pathlib import Path

import pytest

from consensus import command, context, events, with_options
from statemachines import Counter
from statemachines.sqlite import Database
from tests.statemachines.sqlite.members import alone

pytestmark = [pytest.mark.slow, alone]

SAMPLE = Path(__file__).parents[2] / "upgrade" / "stored" / "sqlite-1.tar.xz"
CALLS = []


class Journal(Database):
    migrations = ("CREATE TABLE lines (text)",)

    @command
    def add(self, text):
        CALLS.append(text)  # raftyard: allow
        context.emit(text)
        return self.db.execute("INSERT INTO lines VALUES (?)", [text]).lastrowid


def start(members):
    return members.run("a", Journal(), Counter())


def write_data(members):
    """Run the member twice; return the checkpoint and the database after the first run."""
    versions = []
    for text in "first", "second":
        journal, counter = start(members)
        with_options(journal, idempotency_key=text).add(text)
        counter.add(1)
        members.stop("a")
        paths = {"checkpoint": members.directory / "a/checkpoint", "database": members.file("a")}
        versions.append({name: (path, path.read_bytes()) for name, path in paths.items()})
    return versions[0]


def check_data(members):
    """Start the member; return the calls that it runs again."""
    CALLS.clear()
    journal, counter = start(members)
    for number, text in enumerate(["first", "second"], 1):
        assert with_options(journal, idempotency_key=text).add(text) == number
    assert (journal.add("third"), counter.read()) == (3, 2)
    with events(journal, after=0) as stream:
        assert [next(stream).value for _ in range(3)] == ["first", "second", "third"]
    return CALLS[:-1]


@pytest.mark.parametrize(
    ("older", "repeated"),
    [
        ([], []),
        (["checkpoint"], []),
        (["checkpoint", "database"], ["second"]),
        (["database"], ["first", "second"]),
    ],
)
def test_results_events_and_both_machines_survive(members, older, repeated):
    first = write_data(members)
    for path, data in map(first.get, older):
        path.write_bytes(data)
    assert check_data(members) == repeated


def test_a_damaged_checkpoint_is_rebuilt_from_the_log(members):
    path, data = write_data(members)["checkpoint"]
    path.write_bytes(data[:-1])
    assert check_data(members) == ["first", "second"]


def test_stored_data_of_format_1_opens(members):
    with tarfile.open(SAMPLE) as sample:
        sample.extraction_filter = getattr(tarfile, "data_filter", None)
        sample.extractall(members.directory)
    assert check_data(members) == []
