"""A member whose records have changed decodes its state once, or not at all."""

import itertools
import logging

import pytest

from consensus.codec.kinds import registry
from consensus.codec.table import rows
from consensus.deployment import compatibility
from consensus.errors import DataDamaged
from consensus.hosting.deployment.compatibility import check_start
from consensus.machines.state import progress
from consensus.storage.snapshots import SnapshotStore
from consensus.testing import check_release
from tests.consensus.hosting.shop import NEW_ARGUMENT, assert_refused, declare
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release

LOGGER = "consensus.machines.progress"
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
OWN_HASH = "    created = 0", "    __hash__ = lambda self: 0\n    created = 0"
MIGRATION = declare("""@migration(2)
    def pay(self):
        assert all(item is self for item in self.items)
        self.rows[1].paid = True
""")
VERSION = (
    ("(MethodMachine)", '(MethodMachine, label="v2", version=2)'),
    ("context, query", "context, migration, query"),
)


@pytest.mark.slow
@pytest.mark.parametrize("restores", [False, True])
def test_each_row_is_decoded_once(member, release, tmp_path, restores):
    member(release(FILL)).fill()
    member.replica.backup(tmp_path / "backup")
    later = release(FILL, COUNTED_FIELD, OWN_HASH)
    options = {"directory": tmp_path / "new", "restore": tmp_path / "backup"} if restores else {}
    shop = member(later, **options)
    # The reader parses the beginning again when it finds that a container is large.
    assert ROWS <= later.Person.created < 1.5 * ROWS
    assert vars(shop.row(ROWS - 1)) == {"mail": str(ROWS - 1), "paid": False}


@pytest.fixture
def encoded(monkeypatch):
    """The key of each row that is encoded."""
    keys, encode = [], rows._pair_text
    monkeypatch.setattr(rows, "_pair_text", lambda *it: keys.append(it[0]) or encode(*it))
    return keys


@pytest.mark.slow
def test_a_widened_class_keeps_the_texts_of_its_rows(member, release, encoded):
    first = release()
    member(first).put(1, [first.Person("ann@"), first.Color.GREEN])
    member.stop()
    later = release(("mail: str", "mail: str | None"), ("GREEN = 2", "GREEN = 2\n    BLUE = 3"))
    encoded.clear()
    assert member(later).read()[2] == [[later.Person("ann@"), later.Color.GREEN]]
    assert encoded == []


@pytest.mark.slow
def test_a_new_field_is_written_into_the_texts(member, release, encoded):
    first = release()
    member(first).put(1, first.Person("ann@"))
    member.stop()
    encoded.clear()
    [row] = member(release(COUNTED_FIELD)).read()[2]
    assert vars(row) == {"mail": "ann@", "paid": False}
    assert encoded == []


@pytest.mark.slow
@pytest.mark.parametrize("refers_to_machine", [False, True])
def test_the_check_encodes_a_row_only_after_each_migration(
    member, release, tmp_path, encoded, refers_to_machine
):
    owner = ("self.items = []", "self.items = [self]" if refers_to_machine else "self.items = []")
    first = release(owner)
    member(first).put(1, first.Person("ann@"))
    member.replica.backup(tmp_path / "backup")
    member.stop()
    later = release(owner, COUNTED_FIELD, MIGRATION, *VERSION)
    encoded.clear()
    assert check_release(later.Shop(), tmp_path / "backup") == []
    assert len(encoded) == 2


@pytest.mark.slow
def test_a_switch_encodes_a_row_only_after_both_migrations(member, release, encoded):
    first = release()
    member(first).put(1, first.Person("ann@"))
    member.replica.begin_switch("v2")
    encoded.clear()
    shop = member(release(COUNTED_FIELD, MIGRATION, *VERSION))
    assert shop.read()[2][0].paid
    assert len(encoded) == 2


@pytest.mark.slow
def test_a_start_verifies_its_snapshot_once(member, release, monkeypatch):
    # Other tests register types for the whole process, and the check decodes their values.
    for name in list(registry.BY_NAME):
        monkeypatch.delitem(registry.BY_NAME, name)
    shop = release()
    member(shop).put(1, shop.Person("ann@"))
    member.stop()
    verified, verify = [], SnapshotStore.verify
    monkeypatch.setattr(SnapshotStore, "verify", lambda *it: verified.append(it) or verify(*it))
    assert member(shop).read()[2] == [shop.Person("ann@")]
    assert len(verified) == 1


@pytest.mark.slow
def test_no_damage_is_taken_for_a_change_of_the_program(member, release):
    first = release()
    shop = member(first)
    shop.put(1, first.Person("ann@"))
    shop.order("ann")
    member.stop()
    path = max((member.directory / "snap").iterdir())
    intact = path.read_bytes()
    for program, text, damaged in [
        (first, rb"\"remind", rb"\"remond"),
        (first, b'"classes"', b'"clasces"'),
        (release(COUNTED_FIELD), b"ann@", b"bob@"),
    ]:
        assert text in intact
        path.write_bytes(intact.replace(text, damaged))
        assert check_start(program.Shop(), member.directory, (), 0) is None
        with pytest.raises(DataDamaged):
            check_release(program.Shop(), member.directory)


@pytest.mark.slow
def test_one_timer_of_each_form_is_checked_and_each_refused_one_is_counted(
    member, release, monkeypatch
):
    shop = member(release())
    for user in range(5):
        shop.order(str(user))
    member.stop()
    checked, check = [], compatibility.unresolved_call
    monkeypatch.setattr(
        compatibility,
        "unresolved_call",
        lambda *it, **more: checked.append(it) or check(*it, **more),
    )
    assert check_release(release().Shop(), member.directory) == []
    assert len(checked) == 1
    assert_refused(member, release(NEW_ARGUMENT), "5 in pending timers")


@pytest.mark.parametrize(("step_s", "lines"), [(0, 0), (progress.INTERVAL_S, 3)])
def test_only_a_long_read_logs_its_progress(monkeypatch, caplog, step_s, lines):
    monkeypatch.setattr(progress, "monotonic", itertools.count(0, step_s).__next__)
    with caplog.at_level(logging.INFO, LOGGER):
        assert list(progress.with_progress([b"a", b"b"], "Shop")) == [b"a", b"b"]
    assert sum(record.name == LOGGER for record in caplog.records) == lines
