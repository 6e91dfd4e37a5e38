"""Erasure: no byte of a group that was restored from a scrubbed backup has the deleted data."""

import json
import struct
import sys
import types

import pytest

from consensus import MachineSet, MethodMachine, command, context, query, scrub_backup, with_options
from consensus.backup.file import open_backup, write_backup
from consensus.errors import ConfigError, EventsCompacted, OutcomeUnknown, StorageError
from consensus.machines.state.frames import FramedSnapshot, read_sections
from consensus.runtime.restores import position_after
from consensus.services.events.consumers import PREFIX, encode_command
from consensus.services.events.history import EventHistory
from consensus.statemachine import BytesSnapshot, run_steps
from consensus.types import Entry
from statemachines import Database
from tests.consensus.backup.conftest import run


def found_in(path, markers):
    """Return the markers that occur anywhere in a file, or in the files of a directory."""
    contents = [file.read_bytes() for file in (path, *path.rglob("*")) if file.is_file()]
    return {marker for marker in markers if any(marker in content for content in contents)}


def sections_of(path):
    with open_backup(path) as backup:
        return {part.name: b"".join(part.chunks) for part in read_sections(backup.chunks())}


def replace_sections(path, replaced):
    sections = {name: BytesSnapshot(data) for name, data in (sections_of(path) | replaced).items()}
    with open_backup(path) as backup:
        write_backup(path, backup.info, FramedSnapshot(sections, ["Users"]).chunks())


class Users(MethodMachine):
    def __init__(self):
        self.users = {}

    @command
    def add(self, number: int, mail: str, phone: str) -> str:
        self.users[number] = mail, phone
        context.emit(phone)
        context.schedule(self.delete, number, after=3600)
        return mail

    @command
    def delete(self, number: int) -> None:
        self.users.pop(number, None)

    @query
    def numbers(self) -> list[int]:
        return list(self.users)


@pytest.fixture
def saved(member, tmp_path):
    replica, users = member(Users())
    with replica:
        with_options(users, idempotency_key="form").add(1, "SECRET-MAIL", "SECRET-PHONE")
        users.add(2, "mail", "phone")
        users.delete(1)
        replica.backup(tmp_path / "saved")
    return tmp_path / "saved"


def test_a_deleted_user_is_erased_and_a_repeated_call_is_not_applied(member, saved, tmp_path):
    markers = {b"SECRET-MAIL", b"SECRET-PHONE"}
    assert found_in(tmp_path / "a", markers) == found_in(saved, markers) == markers
    hidden = str(json.loads(run("backup", "show", saved).stdout)["not_shown"])
    assert "results of calls" in hidden and "past events of Users: 2" in hidden

    clean = tmp_path / "clean"
    timers = "pending timers of Users.delete: 2"
    assert f"kept {timers}" in run("backup", "scrub", saved, clean).stdout
    assert json.loads(run("backup", "show", clean).stdout)["not_shown"] == [timers]
    assert {path.name for path in tmp_path.iterdir()} == {"a", "saved", "clean"}

    replica, users = member(Users(), name="b", restore=clean)
    with replica:
        replica.save_snapshot()
        assert found_in(tmp_path / "b", {*markers, b"phone"}) == {b"phone"}
        with pytest.raises(OutcomeUnknown, match="applied before"):
            with_options(users, idempotency_key="form").add(1, "SECRET-MAIL", "SECRET-PHONE")
        assert users.numbers() == [2]


def test_unhandled_events_and_unknown_sections_stay(saved, tmp_path):
    history = EventHistory()
    for index, consumer in (1, "billing"), (3, "mail"), (5, "audit"):
        history.add("Users", index, [str(index)] * 250)
        create = encode_command("create", "Users", consumer).removeprefix(PREFIX)
        history.apply(Entry(1, index + 1, 0, create))
    later = bytes(range(256)) * 300
    replace_sections(saved, {"$events": b"".join(history.snapshot().chunks()), "$later": later})

    report = scrub_backup(saved, tmp_path / "clean")
    assert "events of Users that wait for the consumer 'billing': 500" in report.kept
    assert "events of Users that wait for the consumer 'mail': 250" in report.kept
    before = sections_of(saved)
    after = sections_of(tmp_path / "clean")
    assert {name for name in before if before[name] != after[name]} == {"$calls", "$events"}
    loaded = EventHistory()
    run_steps(loaded.load_steps([after["$events"]]))
    assert loaded.consumers("Users") == history.consumers("Users")
    assert loaded.read("Users", 0, 999) == history.read("Users", position_after(2, ()), 999)
    with pytest.raises(EventsCompacted):
        loaded.read("Users", position_after(0, ()), 1)


def test_wrong_use_writes_nothing_and_another_format_is_reported(saved, tmp_path):
    clean = tmp_path / "clean"
    with pytest.raises(ConfigError, match="another name"):
        scrub_backup(saved, saved)
    with pytest.raises(StorageError, match="cannot write"):
        scrub_backup(saved, tmp_path / "missing" / "clean")
    with pytest.raises(StorageError, match="Users"):
        scrub_backup(saved, clean, Database())
    assert not clean.exists()
    replace_sections(saved, {"Users": b"\0binary"})
    assert "its own format" in str(scrub_backup(saved, clean).kept)
    assert sections_of(clean)["Users"] == b"\0binary"


SHOP = """
from dataclasses import dataclass
import pydantic
from consensus import MethodMachine, Table, command, query
from statemachines import Counter

@dataclass
class Person:
    tags: list
    phone: str = ""  # old

@dataclass
class Customer(Person):
    pass

class Model(pydantic.BaseModel):
    tags: list
    phone: str = ""  # old

class Plain:
    def __init__(self, tags, phone):
        self.tags = tags
        self.phone = phone  # old

@dataclass
class Office:
    phone: str

@dataclass  # old
class Card:  # old
    number: str  # old

class Shop(BASE, label=""):
    __dropped__ = ["addresses", "Card", "office"]  # new
    __dropped__ += ["Person.phone", "Model.phone", "Plain.phone"]  # new

    def __init__(self):
        super().__init__()
        self.addresses = []  # old
        self.people = []
        self.rows = Table()
        self.office = Office("public")

    @command
    def fill(self):
        shared = ["shared"]
        self.addresses = ["SECRET-attribute", shared]  # old
        self.people = [Person(shared, "SECRET-column") for _ in range(300)]
        self.people += [Customer([], "SECRET-subclass"), Plain([], "SECRET-plain")]
        self.people[-1].tags.append(self.people[-1])
        self.rows[1] = Model(tags=[1], phone="SECRET-model")
        self.rows[2] = [Person([2], "SECRET-graph")] * 2
        self.rows[3] = Card("SECRET-class")  # old

    @query
    def summary(self):
        first, second, *_, last = self.people
        assert first.tags is second.tags and last.tags[0] is last
        tags = first.tags, self.rows[1].tags, self.rows[2][1].tags
        return len(self.people), tags, self.office.phone
"""


@pytest.mark.slow_variants
@pytest.mark.parametrize("is_deployed", [True, False])
@pytest.mark.parametrize("base", ["MethodMachine", "Counter"])
def test_dropped_values_are_erased(member, tmp_path, monkeypatch, base, is_deployed):
    def release(without):
        module = types.ModuleType("scrubbed_shop")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        lines = [line for line in SHOP.replace("BASE", base).splitlines() if without not in line]
        exec("\n".join(lines), vars(module))
        return module.Shop

    saved = tmp_path / "saved"
    clean = tmp_path / "clean"
    places = ["attribute", "column", "subclass", "plain", "model", "graph", "class"]
    markers = {f"SECRET-{place}".encode() for place in places}
    replica, shop = member(release("# new")())
    with replica:
        shop.fill()
        expected = shop.summary()
        replica.save_snapshot()
        replica.backup(saved)
    later = release("# old")
    if is_deployed:
        with member(later())[0] as replica:
            replica.backup(saved)
        with pytest.raises(ConfigError, match="--machine"):
            scrub_backup(saved, clean)
    assert found_in(tmp_path / "a", markers) == markers
    assert found_in(saved, markers) >= markers - {b"SECRET-class"}

    output = run("backup", "scrub", saved, clean, "--machine", "scrubbed_shop:Shop").stdout
    assert "removed dropped values of Person.phone in Shop: 302" in output
    assert "kept office in Shop" in output
    replica, shop = member(later(), name="b", restore=clean)
    with replica:
        assert shop.summary() == expected
    assert found_in(tmp_path / "b", {b"SECRET", b"public"}) == {b"public"}


class Places(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("folded", 1, str.casefold, deterministic=True)


def test_deleted_rows_are_erased_and_the_others_keep_their_rowids(member, tmp_path):
    saved = tmp_path / "saved"
    clean = tmp_path / "clean"
    markers = {b"xpage", b"yfive", b"zfour", struct.pack(">i", 1234567891)}
    replica, database, users = member(Places(), Users())
    with replica:
        for sql in (
            "CREATE TABLE t (a CHECK (folded(a) != ''))",
            "CREATE VIRTUAL TABLE five USING fts5 (a)",
            "CREATE VIRTUAL TABLE four USING fts4 (a)",
            "CREATE VIRTUAL TABLE spots USING rtree_i32 (id, low, high, +name)",
            "INSERT INTO t VALUES (replace(hex(zeroblob(9000)), '00', 'xpage')), ('kept')",
            "INSERT INTO five VALUES ('yfive'), ('kept')",
            "INSERT INTO four VALUES ('zfour'), ('kept')",
            "INSERT INTO spots VALUES (2, 5, 7, 'kept'), (1, 6, 1234567891, '')",
            "DELETE FROM t WHERE rowid = 1 RETURNING substr(a, 1, 5)",
        ):
            database.execute(sql)
        for table in "five", "four", "spots":
            database.execute(f"DELETE FROM {table} WHERE rowid = 1")
        users.add(2, "mail", "phone")
        replica.backup(saved)
    assert found_in(tmp_path / "a", markers) == found_in(saved, markers) == markers
    assert "deleted rows" in run("backup", "show", saved).stdout

    with pytest.raises(ConfigError, match=r"folded.*--machine"):
        scrub_backup(saved, clean)
    machines = MachineSet()
    machines.add("Places", Places())
    machines.add("Users", Users())
    scrub_backup(saved, clean, machines)
    replica, database, users = member(Places(), Users(), name="b", restore=clean)
    with replica:
        for source in "t", "five('kept')", "four WHERE a MATCH 'kept'", "spots WHERE high = 7":
            assert database.query(f"SELECT rowid FROM {source}") == [(2,)]
        assert database.execute("INSERT INTO t VALUES ('new')")["lastrowid"] == 3
        assert users.numbers() == [2]
    assert found_in(tmp_path / "b", {*markers, b"kept"}) == {b"kept"}
