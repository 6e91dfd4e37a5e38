"""Which changes of a program break the clients of the former program."""

import json

import pytest

from consensus import InvalidCommand
from consensus.codec import InvalidValue
from consensus.deployment.clients import ClientChanges
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.services.descriptions.programs import describe_program
from consensus.testing import check_release
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release
from tests.refactorings.programs import load

FLEET = """
import enum
from dataclasses import dataclass
from consensus import MethodMachine, command, context, query

class Size(enum.Enum):
    SMALL = 1

class Phase(enum.Enum):
    UP = "up"

class Zone(enum.Enum):
    EAST = "east"

@dataclass(slots=True)
class Spec:
    size: Size
    note: str = ""

@dataclass
class Filter:
    prefix: str = ""

@dataclass
class Vm:
    name: str
    phase: Phase = Phase.UP

@dataclass
class Started:
    number: int

class Fleet(MethodMachine):
    @command
    def add(self, spec: Spec, count: int = 1):
        self.zone = Zone.EAST
        context.emit(Started(count))

    @query
    def find(self, wanted: Filter) -> list[Vm]:
        return [Vm("a", list(Phase)[-1])]
"""
RENAMED = ("Vm", "Server"), ("class Fleet", "Vm = Server\nclass Fleet")
NEW_PHASE = 'UP = "up"', 'UP = "up"\n    DOWN = "down"'
NEW_ZONE = 'EAST = "east"', 'EAST = "east"\n    WEST = "west"'
NEW_QUERY = (
    "class Fleet(MethodMachine):",
    "@dataclass\nclass Report: ...\nclass Fleet(MethodMachine):\n"
    "    @query\n    def report(self) -> Report: return Report()",
)


def program(*changes):
    source = FLEET
    for old, new in changes:
        assert old in source
        source = source.replace(old, new)
    return load(source)


def described(module):
    adapter = adapter_of(module.Fleet())
    return json.loads(json.dumps(describe_program(SingleRouter(adapter))["Fleet"]))


def table_of(module):
    return adapter_of(module.Fleet()).table


def warnings(former, later):
    return [str(each) for each in ClientChanges(table_of(later), former, described(later), ())]


@pytest.mark.parametrize(
    ("change", "text", "need"),
    [
        (("def add", "def create"), "Fleet.add is gone", "does not call it"),
        (("def find", "def search"), "Fleet.find is gone", "does not call it"),
        (("Filter)", "Filter, limit)"), "refuses calls without 'limit'", "both programs accept"),
        (("Spec", "Request"), "the class Spec is gone", "`Spec = NewName`"),
        (("prefix", "start"), "Filter had prefix, and now has start", "keep the former names"),
        (("SMALL = 1", "SMALL = 2"), "Size lacks the value of SMALL", "does not send it"),
        (("size: Size", "size: Size\n    owner: str"), "Spec.owner has no", "sends that field"),
        (('    note: str = ""\n', ""), "Spec.note is gone", "does not send that field"),
        (("Vm", "Server"), "the class Server is new", "has that class"),
        (("Started", "Booted"), "the class Booted is new", "has that class"),
        (NEW_PHASE, "Phase.DOWN is new", "has that member"),
        (("    name: str\n", ""), "Vm.name is gone", "has a default for that field"),
    ],
)
def test_a_change_names_the_release_that_the_clients_need(change, text, need):
    (warning,) = warnings(described(program()), program(change))
    assert text in warning
    assert need in warning.partition("First deploy a release of the clients that")[2]


@pytest.mark.parametrize(
    "change",
    [
        NEW_ZONE,
        NEW_QUERY,
        ("SMALL = 1", "SMALL = 1\n    LARGE = 2"),
        ("= Phase.UP", "= Phase.UP\n    cores: int = 1"),
        ("    phase: Phase = Phase.UP\n", ""),
        ("    prefix: str", '    __renamed_fields__ = {"prefix": "start"}\n    start: str'),
        ("@query\n    def find", '@query(renamed_from="find")\n    def search'),
    ],
)
def test_other_changes_break_no_client(change):
    assert warnings(described(program()), program(change)) == []


@pytest.mark.parametrize(
    ("changes", "preparation"),
    [(RENAMED, ("class Fleet", "Server = Vm\nclass Fleet")), ([NEW_PHASE], NEW_PHASE)],
)
def test_the_advised_release_reads_the_results(changes, preparation):
    later = program(*changes)
    result = table_of(later).codec.dumps(later.Fleet().find(later.Filter()))
    with pytest.raises(InvalidValue):
        table_of(program()).codec.loads(result)
    prepared = program(preparation)
    assert table_of(prepared).codec.loads(result)[0].name == "a"
    assert warnings(described(prepared), later) == []


def test_the_advised_alias_lets_former_clients_call():
    former = program()
    call = table_of(former).encode("add", {"spec": former.Spec(former.Size.SMALL)})
    with pytest.raises(InvalidCommand):
        table_of(program(("Spec", "Request"))).prepare(call)
    declared = program(("Spec", "Request"), ("class Fleet", "Spec = Request\nclass Fleet"))
    assert table_of(declared).prepare(call)
    assert warnings(described(former), declared) == []


def test_a_result_without_an_annotation_can_have_each_class():
    (warning,) = warnings(described(program()), program((" -> list[Vm]", ""), NEW_ZONE))
    assert "Zone.WEST is new" in warning


def test_a_new_exception_is_not_taken_for_a_result():
    untyped = (" -> list[Vm]", ""), ("class Fleet", "Failure = Exception\nclass Fleet")
    added = "class Fleet", "class Full(Exception): ...\nclass Fleet"
    assert warnings(described(program(*untyped)), program(*untyped, added)) == []


def test_a_description_without_queries_shows_a_renamed_result():
    former = described(program())
    del former["queries"], former["query_classes"]
    (warning,) = warnings(former, program(*RENAMED, NEW_QUERY))
    assert "declares `Server = Vm`" in warning


def test_the_check_finds_the_classes_of_stored_events(member, release):
    typed = (
        ("def read(self)", "def read(self) -> tuple"),
        ("echo(self, value)", "echo(self) -> int"),
    )
    first = release(*typed)
    later = release(*typed, ("GREEN = 2", "GREEN = 2\n    BLUE = 3"))
    shop = member(first)
    shop.emit(1)
    member.replica.backup(backup := member.directory.with_name("backup"))
    assert check_release(later.Shop(), backup) == []
    shop.emit(first.Color.RED)
    member.replica.backup(backup := member.directory.with_name("later"))
    (warning,) = check_release(later.Shop(), backup)
    assert "Color.BLUE is new" in warning
