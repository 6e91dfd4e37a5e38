"""A member whose records have changed decodes its state once."""

import itertools
import logging

import pytest

from consensus.machines.state import progress
from tests.consensus.hosting.shop import declare
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release

ROWS = 20_000
FILL = declare(f"""@command
    def fill(self):
        for number in range({ROWS}):
            self.rows[number] = Person(str(number))
    @query
    def row(self, number):
        return self.rows[number]
""")
COUNTED_FIELD = (
    '    mail: str = ""',
    """    mail: str = ""
    paid: bool = False
    created = 0
    def __del__(self):
        Person.created += 1
""",
)


@pytest.mark.slow
@pytest.mark.parametrize("restores", [False, True])
def test_each_row_is_decoded_once(member, release, tmp_path, restores):
    member(release(FILL)).fill()
    member.replica.backup(tmp_path / "backup")
    later = release(FILL, COUNTED_FIELD)
    options = {"directory": tmp_path / "new", "restore": tmp_path / "backup"} if restores else {}
    shop = member(later, **options)
    # The reader parses the beginning again when it finds that a container is large.
    assert ROWS <= later.Person.created < 1.5 * ROWS
    assert vars(shop.row(ROWS - 1)) == {"mail": str(ROWS - 1), "paid": False}


@pytest.mark.parametrize(("step_s", "lines"), [(0, 0), (progress.INTERVAL_S, 3)])
def test_only_a_long_read_logs_its_progress(monkeypatch, caplog, step_s, lines):
    monkeypatch.setattr(progress, "monotonic", itertools.count(0, step_s).__next__)
    with caplog.at_level(logging.INFO, progress.__name__):
        assert list(progress.with_progress([b"a", b"b"], "Shop")) == [b"a", b"b"]
    assert sum(record.name == progress.__name__ for record in caplog.records) == lines
