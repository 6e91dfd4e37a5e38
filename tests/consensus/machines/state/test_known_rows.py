"""A second load with the cache of rows gives what a load without it gives, with less work."""

import json
from functools import partial
from random import Random
from typing import NamedTuple
from uuid import UUID

import pytest

from consensus.codec.corrections import reading_snapshot
from consensus.codec.reading.fields import FieldReader
from consensus.codec.table import rows, rowtree
from consensus.group.descriptions.programs import describe_program
from consensus.group.program.compatibility import CompatibilityCheck, StoredData
from consensus.group.program.passed_calls import PassedCalls
from consensus.group.program.switch.entries import SWITCH, SwitchSection
from consensus.group.program.switch.rules import SwitchState
from consensus.group.time.schedule import TIME, Schedule
from consensus.machines.adapter import adapter_of
from consensus.machines.calls.encoding import encode_call
from consensus.machines.router import SingleRouter
from consensus.machines.timers.pending import change_text
from consensus.runtime.progress import WorkProgress
from consensus.runtime.releases import RELEASE_0_3
from consensus.statemachine import BytesSnapshot, GroupTime, run_steps
from consensus.types import Position
from tests.consensus.hosting.shop import NEW_ARGUMENT
from tests.consensus.hosting.shop import release as release

ROWS = 150
LAST_FIELD = "    age: int = 0"
BASE = (
    ('    mail: str = ""', f'    mail: str = ""\n    tags: object = None\n{LAST_FIELD}'),
    ("self.rows = Table()", 'self.rows = Table(indexes=["mail", ("age", "tags")])'),
)
LABEL = "(MethodMachine)", '(MethodMachine, label="two")'
NOTE = "@dataclass(eq=False)\nclass Note:\n    text: str\nNOTE = Note('')\n"
RELEASES = {
    "unchanged": [],
    "new field": [(LAST_FIELD, f"{LAST_FIELD}\n    gift: bool = False")],
    "own code": [(LAST_FIELD, f"{LAST_FIELD}\n    gift: int = 1\n    __hash__ = lambda self: 0")],
    "lost field": [("@dataclass", "@dataclass(slots=True)"), (LAST_FIELD, ""), ('"age", ', "")],
    "shared default": [
        ("class Key", f"{NOTE}class Key"),
        (
            LAST_FIELD,
            f"{LAST_FIELD}\n    a: Note = NOTE\n    b: Note = NOTE",
        ),
    ],
}
RETYPED = "age: int = 0", 'age: str = ""'
KEYS = [lambda n: UUID(int=n * 3**70), int, lambda n: (f'"],[{n}', n)]
MAILS = ["ann", "bob", "],[", '"', "\\", "é\n", ']]},{"$":"rows","$":[']


class Loaded(NamedTuple):
    texts: list
    digest: int
    indexes: dict
    found: list
    hashes: dict
    findings: list


class Member:
    """Checks and loads snapshots as a member does."""

    def __init__(self, module):
        self.module, self.machine = module, module.Shop()
        self.adapter = adapter_of(self.machine)
        self.router = SingleRouter(self.adapter)
        [self.adapter.description] = describe_program(self.router).values()
        self.adapter.indexes.attach(is_checked=False)

    def snapshot(self, content):
        self.machine.rows = self.module.Table(content)
        self.machine.rows._shares = True  # as if a command had stored the rows
        return list(self.router.snapshot({"$other": BytesSnapshot(b"")}).chunks())

    def check(self, chunks, preview=None):
        return CompatibilityCheck(self.router, StoredData(snapshot=chunks), preview).run()

    def load(self, chunks, *, uses_cache=True):
        with pytest.MonkeyPatch.context() as patch:
            if not uses_cache:
                patch.setattr(CompatibilityCheck, "_known_rows", lambda *_: None)
            findings = self.check(chunks)
        if findings.errors():
            return findings.errors()
        for state in findings.states.values():
            self.adapter.checked_state = 0, partial(self.adapter.state.prepare_load, state)
        with reading_snapshot(GroupTime(release=RELEASE_0_3)):
            run_steps(self.router.prepare_restore(chunks, Position()))()
        return self.loaded(findings.warnings())

    def loaded(self, findings):
        table = self.machine.rows
        indexes = {
            fields: [
                each.kinds,
                *(list(rowtree.items(tree)) for tree in (each.tree, *each.elements.values())),
            ]
            for fields, each in table._rows.indexes.items()
        }
        found = [list(table.where(mail=mail)) for mail in MAILS]
        hashes = dict(run_steps(self.adapter.state.hash_steps()))
        texts = list(rowtree.items(table._rows.tree))
        return Loaded(texts, table._rows.digest, indexes, found, hashes, findings)


@pytest.fixture(autouse=True)
def small_groups(monkeypatch):
    monkeypatch.setattr(rows, "GROUP_CHARACTERS", 1000)
    monkeypatch.setattr(rowtree, "CHILDREN_MAX", 4)


def person(module, random):
    tags = random.choice([None, None, ["a", "b"], [[1], [2]], module.Color.RED])
    return module.Person(random.choice(MAILS), tags, random.randrange(5))


def two_snapshots(module, changes, key=int, graph_at=None):
    """Between them, so many rows are changed, so many deleted, and so many added."""
    random, writer = Random(changes), Member(module)
    content = {key(2 * number): person(module, random) for number in range(ROWS)}
    first = writer.snapshot(content)
    numbers = [2 * number for number in random.sample(range(ROWS), 2 * changes)]
    for changed, deleted in zip(numbers[::2], numbers[1::2], strict=True):
        content[key(changed)] = person(module, random)
        content[key(deleted + 1)] = content.pop(key(deleted))
    if graph_at is not None:
        content[key(graph_at)] = module.Person("ann", [shared := [], shared])
    return first, writer.snapshot(content)


def compare(module, first, second):
    member = Member(module)
    assert member.load(first) == Member(module).load(first, uses_cache=False)
    assert member.adapter.state.known_rows.by_pair
    assert member.load(second) == Member(module).load(second, uses_cache=False)
    return member


@pytest.mark.slow_variants
@pytest.mark.parametrize("name", RELEASES)
def test_the_cache_changes_no_result(release, name):
    former, new = release(*BASE), release(*BASE, LABEL, *RELEASES[name])
    for changes, key in zip([0, 3, 3, 60], [*KEYS, int], strict=True):
        member = compare(new, *two_snapshots(former, changes, key))
        assert member.adapter.state.known_rows is None
    compare(new, *two_snapshots(former, 2, graph_at=ROWS))


@pytest.mark.parametrize("name", ["unchanged", "new field", "own code"])
def test_only_changed_rows_are_read_and_indexed(release, monkeypatch, name):
    first, second = two_snapshots(release(*BASE), 3)
    member = Member(release(*BASE, LABEL, *RELEASES[name]))
    member.load(first)
    read, indexed = [], []
    for owner, function, calls in [
        (rows.RowGroup, "of_texts", read),
        (rows.RowGroup, "of_pairs", read),
        (FieldReader, "entries_of_batch", indexed),
    ]:
        monkeypatch.setattr(owner, function, noting(getattr(owner, function), calls))
    member.load(second)
    assert 3 <= sum(map(len, read)) <= 6
    assert indexed == []


def noting(function, calls):
    return lambda *arguments: calls.append(arguments[0]) or function(*arguments)


def test_a_row_that_has_arrived_later_is_checked(release):
    former = release(*BASE)
    content = {number: former.Person("ann") for number in range(ROWS)}
    first = Member(former).snapshot(content)
    content |= {number: former.Person("bob", former.Color.GREEN) for number in (7, 8, 100)}
    member = compare(
        release(*BASE, LABEL, ("GREEN = 2", "")), first, Member(former).snapshot(content)
    )
    assert member.adapter.state.known_rows is None
    assert len(member.machine.rows.where(mail="ann")) == ROWS


def test_rows_with_findings_are_counted_at_each_check(release):
    first, second = two_snapshots(release(*BASE), 3)
    member = Member(release(*BASE, LABEL, RETYPED))
    for snapshot in first, second:
        [warning] = member.load(snapshot).findings
        assert f"{ROWS} in the state" in warning


def test_rows_of_another_writer_are_read_again(release):
    first, _ = two_snapshots(release(*BASE, RETYPED), 0)
    _, second = two_snapshots(release(*BASE), 0)
    member = compare(release(*BASE, LABEL, RETYPED), first, second)
    assert member.adapter.state.known_rows is None


@pytest.mark.parametrize(
    ("switch", "has_cache"),
    [({"label": "one"}, True), ({"label": "two"}, False), ({"next_label": "two"}, False)],
)
def test_only_a_member_that_awaits_a_handover_has_a_cache(release, switch, has_cache):
    section = SwitchSection()
    section.value = SwitchState(**switch)
    chunks = list(Member(release(*BASE)).router.snapshot({SWITCH: section.snapshot()}).chunks())
    member = Member(release(*BASE, LABEL))
    member.check(chunks, WorkProgress())
    assert member.adapter.state.known_rows is None
    member.check(chunks)
    assert (member.adapter.state.known_rows is not None) == has_cache


def test_only_new_timers_are_checked(release, monkeypatch):
    writer = Member(release(*BASE))
    schedule = Schedule(writer.router, GroupTime())

    def snapshot_with(*users):
        for user in users:
            call = encode_call("remind", {"user": user}, checked=True).decode()
            change = change_text(str(user), call, False, 1, 0, 1)
            schedule.apply_changes(writer.router.unnamed, 1, [change])
        return list(writer.router.snapshot({TIME: schedule.snapshot()}).chunks())

    first, second = snapshot_with("ann", "bob"), snapshot_with(5)
    checked = []
    monkeypatch.setattr(PassedCalls, "__contains__", lambda _, call: bool(checked.append(call)))
    member = Member(release(*BASE, LABEL))
    member.load(first)
    member.load(second)
    assert [json.loads(call)["args"]["user"] for call in checked] == ["ann", "bob", 5]
    refusing = Member(release(*BASE, LABEL, NEW_ARGUMENT))
    assert "2 in pending timers" in refusing.check(first).errors()[0]
    assert "2 in pending timers" in refusing.check(first).errors()[0]
