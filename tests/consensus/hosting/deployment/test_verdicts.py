"""``raftyard check`` says whether a program can start, and whether it needs a switch."""

import pytest
from click.testing import CliRunner

from consensus.cli.app import main
from consensus.errors import IncompatibleProgram
from consensus.hosting.deployment.compatibility import check_against
from consensus.testing import check_release
from tests.consensus.hosting.shop import RENAMED_FIELD, UNLABELLED, assert_refused, declare
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release

OTHER_EFFECT = ("visits += 1", "visits += 2")
LABEL = ("(MethodMachine)", '(MethodMachine, label="v2")')


@pytest.mark.slow
def test_the_last_line_is_the_verdict(member, release):
    def check(*changes, strict=False):
        changes = changes if LABEL in changes else (*changes, UNLABELLED)
        machine = f"{release(*changes).__name__}:Shop"
        arguments = ["check", machine, "--against", str(member.directory)]
        result = CliRunner().invoke(main, arguments + ["--strict"] * strict)
        return result.exit_code, result.stdout.splitlines()[-1].removeprefix("verdict: ")

    first = release(UNLABELLED)
    member(first).keep(first.Person("ann@"))
    member.stop()
    assert check(strict=True) == (0, "no obstacle found for a restart under the same label")
    assert check(OTHER_EFFECT) == (0, "needs a switch or a version")
    assert check(OTHER_EFFECT, strict=True) == (1, "needs a switch or a version")
    labelled = check(OTHER_EFFECT, LABEL, strict=True)
    assert labelled == (0, "no obstacle found for a switch to the new label")
    assert check(RENAMED_FIELD, LABEL) == (1, "cannot start")
    assert check(("visits = 0", "visits = 0; self.log = print")) == (1, "cannot start")


def test_the_check_runs_load_state_on_another_instance(member, release):
    methods = "def dump_state(self): return {'n': self.visits}\n    "
    methods += "def load_state(self, state): self.visits = state['n']"
    member(release(declare(methods))).keep(1)
    member.stop()
    machine = release(declare(methods)).Shop()
    assert check_release(machine, member.directory) == []
    assert machine.visits == 0
    with pytest.raises(IncompatibleProgram, match="load_state raised KeyError"):
        check_release(release(declare(methods), ("'n'", "'visits'")).Shop(), member.directory)


def test_other_types_of_keys_and_rows_are_warnings(member, release):
    def typed(types):
        return release(UNLABELLED, ("self.rows =", f"self.rows: Table[{types}] ="))

    member(typed("int, str")).put(1, "ann")
    member.stop()
    assert check_release(typed("int | str, object").Shop(), member.directory) == []
    assert member(typed("str, Person")).read()[2] == ["ann"]
    keys, rows = member.replica.status().problems
    assert "a key of Shop.rows is declared as str now" in keys
    assert "a row of Shop.rows is declared as Person now" in rows


def test_dropped_values_do_not_return_silently(member, release):
    first = release(("visits = 0", "visits = 0; self.notes = 'old'"))
    member(first).keep(first.Person("ann@"))
    member(release(RENAMED_FIELD, declare('__dropped__ = ["Person.mail", "notes"]'))).keep(1)
    member(first)
    problems = " ".join(member.replica.status().problems)
    assert "Person.mail was dropped" in problems
    assert "Shop.notes was dropped" in problems


def test_a_new_private_attribute_without_a_constant_default_is_a_warning(member, release):
    model = (
        "@dataclass\nclass Person:",
        "import pydantic, uuid\nclass Person(pydantic.BaseModel):",
    )
    first = release(model)
    member(first).keep(first.Person())
    private = "_id = pydantic.PrivateAttr(default_factory=uuid.uuid4)\n    mail: str"
    member(release(model, ("mail: str", private)))
    assert "lacks the new private attribute _id" in member.replica.status().problems[0]


@pytest.mark.parametrize("slots", ["", "__slots__ = ['mail', 'tags']"])
@pytest.mark.slow_variants
def test_a_new_attribute_of_an_ordinary_class_needs_a_default_or_a_migration(
    member, release, slots
):
    def person(body, assignment, *changes):
        init = f"def __init__(self): self.mail = ''; {assignment}"
        ordinary = f"class Person:\n    {body}\n    {init}"
        return release(('@dataclass\nclass Person:\n    mail: str = ""', ordinary), *changes)

    def findings(module):
        return check_release(module.Shop(), member.directory)

    first = person(slots, "")
    shop = member(first)
    shop.keep(first.Person())
    shop.keep(first.Person())
    member.stop()
    (finding,) = (it for it in findings(person(slots, "self.tags = []")) if it.code == "old-type")
    assert "assigns tags now, but a stored instance lacks it (stored: 2 in" in finding
    assert "lacks it" not in str(findings(person("tags = ()", "self.tags = ()")))
    migrated = person(
        slots,
        "self.tags = []",
        ("import MethodMachine", "import migration, MethodMachine"),
        declare("@migration(2)\n    def tag(self):\n        for it in self.items: it.tags = []"),
        ("(MethodMachine)", "(MethodMachine, version=2)"),
    )
    assert not findings(migrated)
    assert [each.tags for each in member(migrated).read()[1]] == [[], []]


@pytest.mark.parametrize("name", ["Person.mail", "Shop.notes"])
def test_only_a_rollback_may_use_a_dropped_name_again(member, release, tmp_path, name):
    notes = "visits = 0", "visits = 0; self.notes = 'old'"
    first = release(notes)
    member(first).keep(first.Person("ann@"))
    member(release(RENAMED_FIELD, declare('__dropped__ = ["Person.mail", "notes"]'))).keep(1)
    member.replica.backup(tmp_path / "backup")
    member.stop()
    for data in member.directory, tmp_path / "backup":
        with pytest.raises(IncompatibleProgram, match=f"{name} was dropped"):
            check_release(release(notes, OTHER_EFFECT).Shop(), data)
        assert f"{name} was dropped" in str(check_release(release(notes, LABEL).Shop(), data))
        versioned = release(notes, OTHER_EFFECT, ("(MethodMachine)", "(MethodMachine, version=2)"))
        assert f"{name} was dropped" in str(check_release(versioned.Shop(), data))


def test_the_check_says_which_fields_a_switch_back_does_not_return(member, release):
    first = release()
    member(first).keep(first.Person("ann@"))
    member.stop()
    second = release(RENAMED_FIELD, declare('__dropped__ = ["Person.mail"]'), LABEL)
    arguments = ["check", f"{second.__name__}:Shop", "--strict", f"--against={member.directory}"]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0
    assert "note: this program drops Person.mail" in result.output


def test_a_rename_back_drops_no_field(member, release):
    first = release()
    member(first).keep(first.Person("ann@"))
    member.stop()
    second = release(("    mail:", '    __renamed_fields__ = {"email": "mail"}\n    mail:'), LABEL)
    arguments = ["check", f"{second.__name__}:Shop", f"--against={member.directory}"]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0
    assert "this program drops" not in result.output


def test_a_failed_migration_is_reported_at_the_line_of_the_program(member, release, tmp_path):
    member(release()).keep(1)
    member.replica.backup(tmp_path / "backup")
    member.stop()
    migration = declare("@migration(2)\n    def convert(self): self.rows['missing']")
    imported = ("context, query", "context, migration, query")
    second = release(migration, imported, ("(MethodMachine)", "(MethodMachine, version=2)"))
    with pytest.raises(IncompatibleProgram, match=f"KeyError at {second.__file__}:"):
        check_release(second.Shop(), tmp_path / "backup")


def test_the_parts_of_a_tuple_are_compared(member, release):
    def typed(key):
        return release(("self.rows =", f"self.rows: Table[{key}, str] ="))

    member(typed("tuple[str, int]")).put(("ann", 1), "x")
    member.stop()
    for key in "tuple", "tuple[object, ...]", "tuple[str, int | None]", "tuple[str, int] | int":
        assert check_release(typed(key).Shop(), member.directory) == []
    for key in "tuple[str, int, int]", "tuple[int, str]", "tuple[str, tuple[int, int]]":
        (warning,) = check_release(typed(key).Shop(), member.directory)
        assert f"as {key} now, but a stored value stays a tuple[str, int]" in warning


MIGRATION = """__dropped__ = ["Person.mail"]
    @migration(2)
    def split(self):
        for person in *self.items, self.rows[1]:
            person.user, person.host = person.mail.split("@")
"""
MODEL = "@dataclass\nclass Person:", "from pydantic import BaseModel\nclass Person(BaseModel):"


@pytest.mark.drill("refusal: this program cannot use the data")
@pytest.mark.parametrize("kind", [(), (MODEL,)], ids=["dataclass", "pydantic"])
def test_a_migration_converts_a_dropped_field_as_the_refusal_says(member, release, kind):
    first = release(*kind)
    shop = member(first)
    shop.keep(first.Person(mail="ann@a"))
    shop.put(1, first.Person(mail="bob@b"))
    split = *kind, ('mail: str = ""', 'user: str = ""\n    host: str = ""')
    assert_refused(member, release(*split), "A @migration can still convert dropped values")
    version = "(MethodMachine)", "(MethodMachine, version=2)"
    shop = member(release(*split, declare(MIGRATION), version, ("Table, ", "Table, migration, ")))
    shop.keep(None)
    _, (ann, _), (bob,) = shop.read()
    assert (ann.user, ann.host, bob.user, bob.host) == ("ann", "a", "bob", "b")
    assert member.replica.health(30).problems == ()


@pytest.mark.slow
@pytest.mark.parametrize("attribute", ["Table()", "{}"])
def test_each_stored_value_is_counted_once(member, release, attribute):
    rows = "{n: [Person('a' * 99)] for n in range(2000)}"
    fill = declare(f"@command\n    def fill(self): self.rows.update({rows})")
    kind = "self.rows = Table()", f"self.rows = {attribute}"
    member(release(fill, kind)).fill()
    member.stop()
    (warning,) = check_release(release(fill, kind, ("l: str", "l: int")).Shop(), member.directory)
    assert "(stored: 2,000 in the state of Shop)" in warning
    renamed = release(fill, kind, ("Person", "Customer"))
    alias = f"`Person = NewName` in {renamed.__name__}.py"
    assert_refused(member, renamed, "2,000 in the state of Shop", alias)


def test_a_migration_that_the_program_has_is_not_advised(member, release):
    first = release()
    member(first).keep(first.Person("ann@"))
    member.stop()
    retyped = ("mail: str", "mail: bytes"), ("Table, ", "Table, migration, ")
    version = "(MethodMachine)", "(MethodMachine, version=2)"
    assert (
        "convert the values"
        in check_release(release(*retyped, version).Shop(), member.directory)[0]
    )
    migrated = release(*retyped, declare("@migration(2)\n    def encode(self): ..."), version)
    findings = check_against(migrated.Shop(), member.directory, ())
    assert findings.warnings() == []
    assert (
        "stays a str (1 in the state of Shop) until @migration(2) converts" in findings.notes()[0]
    )


def test_an_index_of_a_renamed_field_is_a_warning(member, release):
    def indexed(name):
        renamed = "mail: str", '__renamed_fields__ = {"mail": "email"}\n    email: str'
        return release(renamed, ("Table()", f"Table(indexes=[{name!r}])")).Shop()

    first = release()
    member(first).put(1, first.Person("ann@"))
    member.stop()
    assert check_release(indexed("email"), member.directory) == []
    (warning,) = check_release(indexed("mail"), member.directory)
    assert "an index of Shop.rows: Person has no field 'mail'" in warning
