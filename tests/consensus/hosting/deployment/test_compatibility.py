"""A member checks at its start that its program can use the stored data."""

from fractions import Fraction

import pytest
from click.testing import CliRunner

from consensus import MachineSet, Replica, register_type, with_options
from consensus.cli.app import main
from consensus.codec.kinds import registry
from consensus.errors import IncompatibleProgram
from consensus.launcher.ports import free_addresses
from consensus.machines.adapter import Adapter
from consensus.problems import Code
from consensus.testing import ReplicaGroup, check_release
from statemachines import SqliteMachine, subscribe
from tests.consensus.hosting.shop import (
    NEW_ARGUMENT,
    RENAMED_FIELD,
    UNLABELLED,
    assert_refused,
    declare,
)
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release
from tests.waiting import wait_until_sync


@pytest.mark.parametrize("engine", ["native", pytest.param("pysyncobj", marks=pytest.mark.slow)])
def test_a_renamed_field_needs_a_declaration(member, release, engine):
    first = release()
    shop = member(first, engine=engine)
    shop.keep(first.Person("ann@"))
    shop.put(1, first.Person("bob@"))
    texts = "Person had mail", "2 in the state of Shop", '{"mail": "email"}'
    assert_refused(member, release(RENAMED_FIELD), *texts, engine=engine)
    declared = release(("mail: str", '__renamed_fields__ = {"mail": "email"}\n    email: str'))
    people = [declared.Person("ann@")], [declared.Person("bob@")]
    assert member(declared, engine=engine).read() == (1, *people)
    assert not member.replica.status().problems


def test_a_change_that_concerns_no_stored_value_is_accepted(member, release):
    member(release()).keep(1)
    member(release(RENAMED_FIELD, NEW_ARGUMENT, ("RED = 1", "RED = 3")))
    assert not member.replica.status().problems


def test_a_dropped_field_is_no_rename_and_can_return(member, release):
    slots = ("@dataclass", "@dataclass(slots=True)")
    first = release(slots)
    member(first).keep(first.Person("ann@"))
    second = release(slots, RENAMED_FIELD, declare('__dropped__ = ["Person.mail"]'))
    member(second).keep(1)
    assert member(first).read()[1] == [first.Person(""), 1]


def test_a_renamed_attribute_keeps_its_value_through_a_rollback(member, release):
    first, renamed = release(), ("self.visits", "self.calls")
    member(first).keep(1)
    assert_refused(member, release(renamed), "Shop had visits, and now has calls")
    member(release(renamed, declare('__renamed_fields__ = {"visits": "calls"}'))).keep(2)
    assert member(first).read()[0] == 2


@pytest.mark.parametrize(
    ("changes", "text", "remedy"),
    [
        ([NEW_ARGUMENT], "'language'", ("language: str", "language: str = 'en'")),
        ([("user: str)", "user: int)")], "must be int", ("user: int", "user: int | str")),
        ([("user: str)", ")")], "no argument 'user'", declare('__dropped__ = ["remind.user"]')),
        ([("remind", "notify")], "no command 'remind'", declare('__dropped__ = ["remind"]')),
    ],
)
@pytest.mark.slow_variants
def test_a_pending_timer_must_match_its_command(member, release, changes, text, remedy):
    member(release()).order("ann")
    assert_refused(member, release(*changes), text, "1 in pending timers")
    member(release(*changes, remedy))
    assert member.replica.health().healthy


def test_skipped_calls_and_a_pause_are_honoured(member, release):
    member(release()).order("ann")
    member.stop()
    without = release(("remind", "notify"))
    warnings = check_release(without.Shop(), member.directory, skip_calls=["remind"])
    assert "pending timers" not in "".join(warnings)
    member(without, pause_at=1000)
    wait_until_sync(lambda: "pending timers" in "".join(member.replica.status().problems))


def test_the_key_of_a_timer_keeps_its_spelling(member, release):
    first = release()
    member(first).order("ann", first.Key(1, "ann"))
    swapped = ("number: int\n    customer: str", "customer: str\n    number: int")
    assert_refused(member, release(swapped), "Key had the fields (number, customer)", "keys of")


def test_only_a_key_with_an_enumeration_depends_on_its_values(member, release):
    first, renumbered = release(), release(("RED = 1", "RED = 3"))
    member(first).order("ann", 1)
    member(renumbered)
    member(first).order("ann", (first.Color.RED, "ann"))
    assert_refused(member, renumbered, "Color.RED has another value", "1 in keys of timers")


def test_a_stored_member_of_an_enumeration_keeps_its_meaning(member, release):
    first = release()
    member(first).put(1, first.Color.RED)
    swapped = ("RED = 1\n    GREEN = 2", "GREEN = 1\n    RED = 2")
    assert_refused(member, release(swapped), "a stored Color.RED would mean Color.GREEN")
    assert_refused(member, release(("RED = 1", "")), "which RED had")
    assert check_release(release(("RED", "CRIMSON")).Shop(), member.directory) == []
    assert member(release(("RED = 1", ""), declare('__dropped__ = ["Color.RED"]'))).read()[2] == [
        None
    ]


def test_keys_must_stay_distinct(member, release):
    first = release()
    shop = member(first)
    shop.put(first.Key(1, "ann"), 1)
    shop.put(first.Key(1, "bob"), 2)
    assert_refused(member, release(("    customer: str\n", "")), "only in the removed field Key.cu")


def test_another_type_of_a_field_is_a_warning(member, release):
    first = release(UNLABELLED)
    member(first).keep(first.Person("ann@"))
    member(release(UNLABELLED, ("mail: str", "mail: bytes")))
    (problem,) = member.replica.status().problems
    assert problem.startswith("warning: Person.mail is declared as bytes")
    assert member.replica.health().healthy


def test_only_unhandled_events_count(member, release):
    first, renamed = release(), release(("class Person", "class Customer"))
    shop = member(first)
    shop.emit(first.Person("ann@"))
    member.replica.backup(without_consumer := member.directory.with_name("backup"))
    assert check_release(renamed.Shop(), without_consumer) == []
    for _ in subscribe(shop, name="mailer"):
        break
    shop.emit(first.Person("bob@"))
    assert_refused(member, renamed, "the class Person is missing", "events that wait for 'mailer'")


@pytest.mark.parametrize("functions", [(str, Fraction), ()], ids=["functions", "copy"])
def test_a_registration_is_needed_although_the_class_is_supported(member, release, functions):
    register_type(Fraction, *functions)
    try:
        member(release()).put(1, Fraction(1, 3))
        member.stop()
    finally:
        del registry.BY_TYPE[Fraction], registry.BY_NAME["Fraction"]
        registry.HISTORY.append("Fraction")  # resets the caches of forms
    assert_refused(member, release(), "the registration of Fraction", "Keep the call")


def test_a_keyed_result_that_cannot_be_decoded_is_a_warning(member, release):
    first = release()
    with_options(member(first), idempotency_key="k").echo(first.Person("ann@"))
    assert_refused(member, release(RENAMED_FIELD), "1 in results of calls")
    (warning,) = check_release(release(("class Person", "class Customer")).Shop(), member.directory)
    assert "the class Person is missing" in warning


def test_the_log_after_the_snapshot_is_checked(member, release):
    first = release(UNLABELLED)
    member(first).keep(first.Person("ann@"))
    directory = member.directory  # the member runs, so it has no snapshot yet
    with pytest.raises(IncompatibleProgram, match=r"Person had mail.*1 in the log"):
        check_release(release(UNLABELLED, RENAMED_FIELD).Shop(), directory)
    with pytest.raises(IncompatibleProgram, match="no command 'keep'"):
        check_release(release(UNLABELLED, ("def keep", "def store")).Shop(), directory)


def test_data_without_a_description_get_a_warning(member, release, monkeypatch):
    first = release()
    with monkeypatch.context() as patch:
        no_description = property(lambda _: None, lambda _, value: None)
        patch.setattr(Adapter, "description", no_description, raising=False)
        member(first).keep(first.Person("ann@"))
        member.stop()
    member(release(RENAMED_FIELD)).keep(1)
    assert "Person had mail" in member.replica.status().problems[0]
    assert member.replica.health().healthy
    declared = release(("mail: str", '__renamed_fields__ = {"mail": "email"}\n    email: str'))
    assert member(declared).read()[1][0] == declared.Person("ann@")


def test_a_refused_restore_writes_nothing(member, release, tmp_path):
    member(release()).order("ann")
    member.replica.backup(backup := tmp_path / "backup")
    with pytest.raises(IncompatibleProgram, match="pending timers"):
        member(release(NEW_ARGUMENT), tmp_path / "restored", restore=backup)
    assert not (tmp_path / "restored").exists()


def test_the_checkpoint_beside_a_machine_on_disk_is_checked(release, tmp_path):
    def machines(module):
        return MachineSet(shop=module.Shop(), db=SqliteMachine())

    first = release()
    replica = Replica("a", {"a": free_addresses(1)[0]}, tmp_path / "data")
    shop = replica.replicate(first.Shop(), "shop")
    replica.replicate(SqliteMachine(), "db")
    with replica:
        shop.keep(first.Person("ann@"))
    assert check_release(machines(first), tmp_path / "data") == []
    with pytest.raises(IncompatibleProgram, match="1 in the state of shop"):
        check_release(machines(release(RENAMED_FIELD)), tmp_path / "data")


@pytest.mark.slow
def test_the_command_has_exit_codes(member, release, tmp_path):
    def check(module, against, *options):
        arguments = ["check", f"{module.__name__}:Shop", "--against", str(against), *options]
        return CliRunner().invoke(main, arguments)

    first = release(UNLABELLED)
    address = free_addresses(1)[0]
    member(first, client_address=address).keep(first.Person("ann@"))
    member.replica.backup(tmp_path / "backup")
    for against in address, tmp_path / "backup", member.directory:
        assert check(first, against).exit_code == 0
        refused = check(release(UNLABELLED, RENAMED_FIELD), against)
        assert (refused.exit_code, "Person had mail" in refused.output) == (1, True)
    other_type = release(UNLABELLED, ("mail: str", "mail: bytes"))
    assert check(other_type, tmp_path / "backup").exit_code == 0
    assert check(other_type, tmp_path / "backup", "--strict").exit_code == 1
    blocked = check(other_type, tmp_path / "backup", "--strict", "--accept=old-type")
    assert blocked.exit_code == 1
    assert check(first, tmp_path / "missing").exit_code == 2


@pytest.mark.slow
def test_a_mixed_group_reports_a_timer_that_one_program_cannot_run(release, tmp_path):
    first = release(UNLABELLED)
    second = release(UNLABELLED, NEW_ARGUMENT, ("self.remind, user,", "self.remind, user, 'en',"))
    with ReplicaGroup(first.Shop, parent=tmp_path) as group:
        a, b, _ = group.replicas
        group.stop(a)
        group.start(a, machines=[second.Shop])
        group.proxy(first.Shop, member=b).order("ann")
        text = f"member {a} requires the argument 'language'"
        wait_until_sync(lambda: text in "".join(group.replicas[b].status().problems))
        group.stop()  # so that no member reports a further problem
        expected = {Code.CODE_DIFFERS, Code.PROGRAM_CHANGED}
        assert {problem.code for problem in group.problems()} <= expected


def test_unchanged_rows_are_not_decoded_at_a_start(member, release, monkeypatch):
    first = release()
    member(first).put("k],[", first.Person("ann@"))
    member.stop()
    with monkeypatch.context() as patch:
        patch.setattr(
            "consensus.codec.reading.decoding.class_of_tag",
            lambda _, tag: pytest.fail(f"{tag} was decoded"),
        )
        shop = member(release(("RED", "CRIMSON")))
    assert shop.read()[2][0].mail == "ann@"


def test_a_field_that_a_base_class_drops_is_dropped_in_its_subclasses(member, release):
    subclass = ("class Shop(", "@dataclass\nclass Customer(Person): ...\nclass Shop(")
    first = release(subclass)
    member(first).keep(first.Customer("ann@"))
    second = release(subclass, RENAMED_FIELD, declare('__dropped__ = ["Person.mail"]'))
    assert member(second).read()[1] == [second.Customer("")]


def test_an_annotation_that_only_validates_is_no_other_type(member, release):
    imports = ("import enum", "import enum, datetime, pydantic")
    first = release(imports, ("mail: str", "mail: datetime.datetime"))
    member(first).keep(first.Person(first.datetime.datetime.now(first.datetime.UTC)))
    member(release(imports, ("mail: str", "mail: pydantic.AwareDatetime")))
    assert not member.replica.status().problems


@pytest.mark.slow
def test_a_strict_check_passes_only_the_accepted_warnings(member, release):
    first = release()
    member(first).keep(first.Person("ann@"))
    member.stop()
    second = release(
        ("def keep(", "def store("), ("(MethodMachine)", '(MethodMachine, label="v2")')
    )
    arguments = ["check", f"{second.__name__}:Shop", "--strict", f"--against={member.directory}"]
    failed = CliRunner().invoke(main, [*arguments, "--accept=changed-data"])
    assert failed.exit_code == 1 and "pass --accept broken-clients" in failed.output
    assert CliRunner().invoke(main, [*arguments, "--accept=broken-clients"]).exit_code == 0
