"""Findings about labels, shutdowns, SQL scripts and rollbacks, and their remedies."""

import asyncio
import importlib
import inspect
import signal
import sys
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from consensus import IncompatibleProgram, ReadFailed, check_release, source_label
from consensus.deployment.rollout import rules
from consensus.deployment.versions.service import VersionService
from consensus.hosting.deployment.compatibility import check_against, program_label
from consensus.machines.commands import migrations
from consensus.machines.source import sources
from consensus.testing import ReplicaGroup
from statemachines.sqlite.store.scripts import Scripts
from tests.consensus.deployment.switch.groups import begin_automatically, progress_of, redeploy
from tests.consensus.hosting.deployment.mails import CREATE, EDITED, mails
from tests.consensus.hosting.shop import assert_refused, declare, files_in
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release
from tests.waiting import wait_until_sync

OPTIONS = {"checking": False, "timeout_s": 30}
CONVERT = declare("@migration(2)\n    def convert(self): self.visits *= 100")


def labelled(label, more=""):
    return (
        ("Table, ", "Table, migration, source_label, "),
        ("(MethodMachine)", f"(MethodMachine, label={label}, auto_switch=True, {more})"),
    )


@pytest.fixture
def package(tmp_path, release):
    """The directory of the package ``postage``."""
    (path := tmp_path / "postage").mkdir()
    (path / "__init__.py").write_text("def fee(): return 1\n")
    importlib.invalidate_caches()
    yield path
    sys.modules.pop("postage", None)


@pytest.mark.drill("label-incomplete")
def test_the_status_names_a_module_outside_the_label(member, release, package):
    uses = ("import enum", "import enum, postage"), ("+= 1", "+= postage.fee()")
    member(release(*uses, *labelled("source_label(__name__)"))).keep(1)
    (problem,) = member.replica.status().problems
    assert problem.code == "label-incomplete" and "commands use postage" in problem
    assert problem.remedy == "Add each of these modules to source_label."
    shop = member(release(*uses, *labelled("source_label(__name__, 'postage')")))
    shop.keep(2)
    assert shop.read()[1] == [1, 2]
    assert member.replica.health(30).problems == ()


@pytest.mark.parametrize(
    ("body", "codes"),
    [
        ("'Only a name.'", []),
        ("def __str__(self): return 'late'", ["label-incomplete"]),
    ],
)
def test_a_logger_and_an_exception_without_code_need_no_label(
    member, release, package, body, codes
):
    (package / "__init__.py").write_text(
        f"import logging\nlog = logging.getLogger(__name__)\nclass Late(Exception):\n    {body}\n"
    )
    uses = (
        ("import enum", "import enum, postage"),
        ("+= 1", "+= 1; postage.log.debug(postage.Late)"),
    )
    member(release(*uses, *labelled("source_label(__name__)"))).keep(1)
    assert [problem.code for problem in member.replica.status().problems] == codes


@pytest.mark.slow
@pytest.mark.drill("refusal: this program cannot bootstrap a group")
@pytest.mark.parametrize("build", ["compiled", "frozen"])
def test_a_build_without_sources_needs_a_written_label(member, release, package, build):
    if build == "compiled":
        (package / f"rules{EXTENSION_SUFFIXES[0]}").touch()
    else:
        importlib.import_module("postage")
        (package / "__init__.py").rename(package / "schema.sql")
    unhashed = release(*labelled("source_label('postage')"))
    assert_refused(member, unhashed, "cannot bootstrap a group", "at build time")
    member(release(*labelled("'build 1'"))).keep(1)
    assert_refused(member, unhashed, "finds no source for postage/", "at build time")
    shop = member(release(*labelled("source_label(__name__, 'postage')")))
    shop.keep(2)
    assert shop.read()[1] == [1, 2]
    assert [problem.code for problem in member.replica.status().problems] == ["label-incomplete"]


def test_a_build_without_sources_restarts_under_its_label(member, release, package):
    label = source_label("postage")
    member(release(*labelled("source_label('postage')"))).keep(1)
    (package / f"rules{EXTENSION_SUFFIXES[0]}").touch()
    assert source_label("postage") == label
    assert member(release(*labelled("source_label('postage')"))).read()[1] == [1]
    assert "finds no source" in " ".join(member.replica.status().problems)


def test_a_pinned_label_is_logged_at_each_startup(member, release, caplog, monkeypatch):
    first = release(*labelled("source_label(__name__)"))
    member(first).keep(1)
    label = program_label(first.Shop())
    monkeypatch.delitem(sources._FILES, label)  # as in a new process
    for _ in range(2):
        member(release(*labelled(repr(label))))
    assert caplog.text.count("Remove the hand-written label") == 2


@pytest.mark.parametrize("action", [signal.SIG_DFL, signal.default_int_handler])
def test_the_default_action_of_sigterm_is_logged(member, release, caplog, action):
    previous = signal.signal(signal.SIGTERM, action)
    try:
        member(release(*labelled("'v1'")))
        assert signal.getsignal(signal.SIGTERM) == action
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert ("SIGTERM would end" in caplog.text) == (action == signal.SIG_DFL)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_the_previous_release_recovers_from_a_crash(release, size):
    old = release(*labelled("'v1'")).Shop
    new = release(CONVERT, *labelled("'v2'", "version=2")).Shop
    with ReplicaGroup(old, size=size, **OPTIONS) as group:
        directory = group.directory / "a"
        group.proxy(old, member="a").keep(1)
        running = check_against(new(), directory, ())
        assert running.warnings() == []
        assert "has unsaved commands" in running.notes()[0]
        assert "migrations were not tried" in running.notes()[1]
        group.stop(crash=True)
        assert check_release(old(), directory) == []
        advice = "Start that release, wait until it serves, and stop it cleanly"
        if size == 1:
            with pytest.raises(IncompatibleProgram, match=advice):
                check_release(new(), directory)
        else:
            assert advice in check_release(new(), directory)[0]
        group.start()
        group.stop()
        assert check_release(new(), directory) == []
        group.start(machines=[new])
        group.proxy(new).keep(2)
        assert group.proxy(new).read()[:2] == (101, [1, 2])


def test_a_rollback_keeps_the_declarations(member, release):
    first = release(*labelled("'v1'"))
    member(first).keep(1)
    blue = "GREEN = 2", "GREEN = 2\n    BLUE = 3"
    second = release(blue, ("+= 1", "+= 10"), *labelled("'v2'"))
    member(second).keep(second.Color.BLUE)
    with pytest.raises(IncompatibleProgram, match="keep the newer release's declar") as rejection:
        member(first)
    assert "__dropped__" not in str(rejection.value)
    third = release(blue, *labelled("'v3'"))
    shop = member(third)
    shop.keep(2)
    assert shop.read()[:2] == (12, [1, third.Color.BLUE, 2])


def test_a_migration_that_oldest_version_skips_is_a_warning(member, release):
    member(release(*labelled("'v3'", "version=3"))).keep(1)
    member.stop()
    later = release(CONVERT, *labelled("'v4'", "version=4, oldest_version=3"))
    (warning,) = check_release(later.Shop(), member.directory)
    assert "@migration(2) of Shop never runs" in warning


@pytest.mark.slow
def test_a_rollback_past_a_script_appends_its_inverse():
    upper, lower = (f"UPDATE mails SET address = {case}(address)" for case in ("upper", "lower"))
    first = mails(CREATE, label="v1", auto_switch=True)
    with ReplicaGroup(first, size=1, **OPTIONS) as group:
        group.proxy(first).add("ann@")
        group.restart(machines=[mails(CREATE, upper, label="v2", auto_switch=True)])
        with pytest.raises(ReadFailed, match=r"missing SQL script 2.*append another script"):
            group.restart(machines=[first])
        group.stop()
        group.problems()
        third = mails(CREATE, upper, lower, label="v3", auto_switch=True)
        before = files_in(group.directory / "a")
        assert check_release(third(), group.directory / "a") == []
        assert files_in(group.directory / "a") == before
        group.start(machines=[third])
        group.proxy(third).add("bob@")
        assert group.proxy(third).addresses() == [("ann@",), ("bob@",)]


@pytest.mark.slow
@pytest.mark.parametrize("label", ["v3", "v1"])
def test_a_restart_does_not_accept_the_scripts_that_a_handover_has_rejected(monkeypatch, label):
    monkeypatch.setattr(rules, "abort_cause", lambda *_, **__: None)
    first, third = (mails(CREATE, label=each, auto_switch=True) for each in ("v1", label))
    second = mails(CREATE, "UPDATE mails SET address = upper(address)", label="v2")
    with ReplicaGroup(first, **OPTIONS) as group:
        group.proxy(first, member="c").add("ann@")
        group.stop("c")
        group.replicas["a"].begin_switch("v2")
        redeploy(group, second, "a", "b")
        group.proxy(second, member="a").add("bob@")
        redeploy(group, third, "c")
        begin_automatically(group, "a", label)
        wait_until_sync(lambda: progress_of(group, "c").trial == "failed", 60)
        for _ in range(2):  # the first restart replaces the database with the snapshot
            group.stop("c")
            (blocker,) = check_against(third(), group.directory / "c", ()).blockers()
            assert "missing SQL script 2" in blocker
            group.start("c", wait=False)
            wait_until_sync(lambda: progress_of(group, "c").trial == "failed", 60)
        group.stop()
        group.problems()


@pytest.mark.slow
def test_an_edit_that_the_running_release_has_is_no_blocker():
    def check():
        findings = check_against(mails(EDITED, label="v3")(), group.directory / "a", ())
        return len(findings.warnings()), len(findings.blockers())

    with ReplicaGroup(first := mails(CREATE, label="v1"), size=1, **OPTIONS) as group:
        group.proxy(first).add("ann@")
        assert check() == (1, 1)
        group.switch(mails(EDITED, label="v2"))
        group.stop()
        assert check() == (1, 0)
        group.problems()


@pytest.mark.parametrize(
    ("script", "only_adds"),
    [
        ("CREATE TABLE a (b); -- DROP TABLE c\ncreate view d AS SELECT 1;", True),
        ('ALTER TABLE main."a b" ADD COLUMN c; CREATE INDEX d ON a (c)', True),
        ("ALTER TABLE a ADD b; UPDATE a SET b = 1", False),
        ("ALTER TABLE a RENAME b TO c", False),
        ("CREATE UNIQUE INDEX a ON b (c)", False),
        ("CREATE TRIGGER a AFTER INSERT ON b BEGIN DELETE FROM c; END", False),
    ],
)
def test_scripts_that_only_add(script, only_adds):
    assert Scripts(()).only_adds(script) == only_adds


def test_a_literal_is_not_a_comment():
    digest = Scripts(()).digest
    assert digest("SELECT /* x */ '--a' -- y") == digest("SELECT '--a'") != digest("SELECT '--A'")


TRACED = """
import enum, functools, types

class traced:
    def __init__(self, function):
        functools.update_wrapper(self, function)

    def __get__(self, instance, owner=None):
        return self if instance is None else types.MethodType(self, instance)

    def __call__(self, *arguments, **named):
        return self.__wrapped__(*arguments, **named)
"""


@pytest.mark.parametrize("order", ["@traced\n    {}", "{}\n    @traced"], ids=["outer", "inner"])
def test_a_decorator_can_be_a_class(member, release, order):
    member(release(*labelled("'v1'"))).keep(1)
    wrapped = [(mark, order.format(mark)) for mark in ("@migration(2)", "@command", "@query")]
    edits = CONVERT, ("import enum", TRACED), *wrapped, *labelled("'v2'", "version=2")
    shop = member(release(*edits))
    shop.keep(2)
    assert shop.read()[:2] == (101, [1, 2])


@pytest.mark.slow
def test_a_replay_omits_the_wrapped_migration_that_release_0_8_has_overlooked(release, monkeypatch):
    wrapped = ("import enum", TRACED), ("@migration(2)", "@traced\n    @migration(2)")
    imports = "Table, ", "Table, migration, "
    edits = CONVERT, *wrapped, imports, ("(MethodMachine)", '(MethodMachine, label="", version=2)')
    with ReplicaGroup(
        first := release(("(MethodMachine)", '(MethodMachine, label="")')).Shop, size=1, **OPTIONS
    ) as group:
        group.proxy(first).keep(1)
        with monkeypatch.context() as patch:
            patch.setattr(migrations, "is_method", inspect.isfunction)
            # The snapshot that follows a migration would leave nothing to replay.
            patch.setattr(VersionService, "_save_migrations", lambda _: asyncio.sleep(0))
            group.restart(machines=[second := release(*edits).Shop])
            group.proxy(second).keep(2)
            assert group.replicas["a"].status().versions["Shop"].active == 2
            programs = group.directory / "a" / "group.json"
            wait_until_sync(lambda: "activate_version_2" in programs.read_text(), 30)
            group.stop(crash=True)
        group.start(machines=[third := release(*edits).Shop])
        assert group.proxy(third).read()[:2] == (2, [1, 2])
        (problem,) = group.problems()
        assert "the code of Shop.activate_version_2 has changed" in problem
        group.restart()
        assert group.proxy(third).read()[:2] == (2, [1, 2])
        assert not group.replicas["a"].status().problems


@pytest.mark.parametrize("lookup", ["return self", "raise RuntimeError"])
def test_a_proxy_in_the_class_is_no_method(member, release, lookup):
    proxy = f"""{TRACED}
    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        {lookup}
"""
    shop = member(release(("import enum", proxy), declare("client = traced(print)")))
    shop.keep(1)
    assert shop.read()[1] == [1]
