"""Drills for states and programs that differ, and for data that are not stored."""

import contextlib
import json

import pytest

from consensus import CommandFailed, IncompatibleProgram
from consensus.errors import Halted
from consensus.services.failures.notes import read_applying
from tests.drills.shop import ON_DISK, WAIT_S, adding, with_arguments
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


DEPLOY = "Deploy the fix"
SWITCH = "with `raftyard switch --machine`"
OTHER_PRICE = "PRICE = 1", "PRICE = 2"
OTHER_EFFECT = "+= PRICE", "+= 2 * PRICE"
SAME_EFFECT = "+= PRICE", "+= 1 * PRICE"
PLAN = adding("""
    @command
    def plan(self) -> None:
        context.schedule(self.add, "later", after=3600 * PRICE, key="k")
""")


def ends_with_the_right_total(drill):
    """A member may have repaired itself before the operator did, and has then kept a copy."""
    for copy in drill.group.directory.glob("*/diverged-*.backup"):
        copy.unlink()
    drill.ends_well()
    assert drill.shop().revenue() == len(drill.acknowledged)


def saved_hashes(drill):
    """Return the file of "a" once it covers the commands so far."""
    member = drill.group.replicas["a"]
    index = member.status().applied_index
    hashes = member.directory / "hashes.json"
    wait_until_sync(hashes.exists, WAIT_S)
    wait_until_sync(lambda: json.loads(hashes.read_text())["index"] >= index, WAIT_S)
    return hashes


@pytest.mark.drill("state-changed-outside", "state-differs")
def test_a_query_changes_the_state(drill, tmp_path):
    """No command uses the attribute, so the members only report the difference."""
    counter = "self.total = 0", "self.total = self.peeks = 0"
    peek = adding("@query\n    def peek(self): self.peeks += 1  # raftyard: allow")
    drill.found(drill.release(counter, peek))

    def is_noticed():
        drill.shop("a").peek()
        return "without a command" in str(drill.group.replicas["a"].status().problems)

    drill.stop_load()  # the member compares two hashes at one index
    wait_until_sync(is_noticed, WAIT_S)
    drill.start_load()
    drill.advice("state-changed-outside", SWITCH, "rebuild the member")
    drill.advice("state-differs", "`raftyard diff`", "Back up every member", SWITCH, "rebuild")
    assert "peeks" in drill.invoke("diff", "--timeout", WAIT_S).output
    for name in "abc":
        drill.raftyard("backup", "save", tmp_path / name, "--serializable", at=name)
    drill.switch(drill.release(counter, adding("@command\n    def peek(self): self.peeks += 1")))
    drill.raftyard("member", "rebuild", "a")
    ends_with_the_right_total(drill)


@pytest.mark.drill("replay-differs", "replayed-with-new-code")
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    ("code", "change"), [("replay-differs", OTHER_PRICE), ("replayed-with-new-code", OTHER_EFFECT)]
)
def test_a_changed_program_replays_the_log(drill, code, change, size):
    former = drill.release()
    drill.found(former, size=size)
    saved_hashes(drill)
    if size == 1:  # it cannot be rebuilt
        drill.stop_load()
    drill.restart("a", drill.under_label(change), crash=True)
    if size > 1:  # the others serve while the operator reads the advice
        drill.shop("b").add("meanwhile")
        drill.acknowledged.append("meanwhile")
        drill.group.settle()
    problem = drill.advice(code, "with the previous program")
    assert ("and then rebuild it" in problem.remedy) == (size > 1)
    drill.restart("a", former)
    if size > 1:
        drill.raftyard("member", "rebuild", "a")
    ends_with_the_right_total(drill)


@pytest.mark.drill("member-halted", "FAILURES.md#a-group-of-one")
@pytest.mark.parametrize("remedy", ["undo", "accept"])
def test_the_only_member_replays_its_log_with_another_setting(drill, remedy):
    release = drill.release()
    drill.found(release, size=1)
    drill.stop_load()
    hashes = saved_hashes(drill)
    drill.group.stop("a", crash=True)
    release.PRICE = 2
    for _ in range(2):
        with pytest.raises(Halted, match=r"Shop\.total is not as before.* undo that") as halt:
            drill.group.start("a", wait=False)
            drill.shop("a").revenue()
        assert f"delete {hashes}" in str(halt.value)
        drill.group.stop("a")
        assert not read_applying(hashes.parent)  # it would advise skipping a command
    if remedy == "undo":
        release.PRICE = 1
    else:
        hashes.unlink()
    drill.group.start("a")
    drill.ends_well()
    assert drill.shop().revenue() == release.PRICE * len(drill.acknowledged)


@pytest.mark.drill(
    "replayed-with-new-code", "code-differs", "DEPLOYMENTS.md#which-changes-are-safe"
)
def test_a_rolling_restart_with_the_same_effect_begins_with_a_crash(drill, tmp_path):
    drill.found(drill.release())
    new = drill.under_label(SAME_EFFECT)
    drill.raftyard("backup", "save", tmp_path / "backup")
    drill.raftyard("check", f"{new.__name__}:Shop", "--against", tmp_path / "backup")
    drill.restart("a", new, crash=True)
    drill.advice("replayed-with-new-code", "has the same effect, restart the member")
    drill.advice("code-differs")
    drill.restart("abc", new)
    ends_with_the_right_total(drill)


@pytest.mark.drill("timers-differ")
def test_a_member_has_other_timers(drill):
    right = drill.release(PLAN)
    drill.found(right)
    wrong = drill.under_label(PLAN, OTHER_PRICE)
    for remedy in drill.shop().plan, lambda: drill.raftyard("member", "rebuild", "c"):
        drill.restart("c", wrong)
        drill.shop().plan()
        drill.advice("timers-differ", "set them again from a command, or rebuild")
        drill.restart("c", right)
        remedy()
        drill.ends_well()
        assert len({each.list_timers() for each in drill.group.replicas.values()}) == 1


@pytest.mark.drill("rule-broken")
def test_the_checking_mode_finds_a_mistake(drill):
    wrong = drill.release(adding("@command\n    def stamp(self): return time.perf_counter_ns()"))
    drill.found(wrong, checking=True, size=1)
    with contextlib.suppress(CommandFailed):
        drill.shop().stamp()
    drill.advice("rule-broken", "Correct the method", DEPLOY)
    drill.deploy(drill.release(adding("@command\n    def stamp(self): context.now()")))
    drill.shop().stamp()
    drill.ends_well()


@pytest.mark.drill("refusal: # raftyard: allow")
def test_a_release_with_a_new_mistake_is_rejected_until_it_follows_the_message(drill):
    def release(body):
        return drill.release(adding(f"@command\n    def stamp(self): {body}"))

    drill.found(drill.release(), size=1)
    drill.stop_load()
    with pytest.raises(IncompatibleProgram, match=r"py:\d+: Shop.stamp calls time") as refusal:
        drill.restart("a", release("return time.time()"))
    assert "context.time()" in str(refusal.value) and "# raftyard: allow" in str(refusal.value)
    harmless = "@command\n    def tick(self): time.time()  # raftyard: allow"
    fixed = release(f"return context.time()\n    {harmless}")
    drill.group.start("a", machines=(fixed.Shop,))
    drill.machine = fixed.Shop
    assert drill.shop().stamp() > 0
    drill.ends_well()


@pytest.mark.drill("state-unstorable")
def test_a_command_removes_a_value_that_cannot_be_stored(drill):
    """``tests/deploy/test_rollouts.py`` deploys the fixes that need the group's label."""
    keep = adding(
        "@command(atomic=False)\n    def keep(self, on: bool): self.extra = Odd() if on else None"
    )
    drill.found(drill.release(keep, ("PRICE = 1", "class Odd(threading.local): pass\nPRICE = 1")))
    drill.shop().keep(True)
    drill.advice("state-unstorable", "Remove the value with a command", f'label="{drill.label}"')
    drill.shop().keep(False)
    drill.ends_well()
    drill.raftyard("snapshot", "a")


@pytest.mark.drill("attribute-not-stored")
def test_a_command_changes_an_object_of_the_class(drill):
    in_class = adding("import array; seen = array.array('i')")
    see = "@command\n    def see(self): {0}.seen.append(1); return len({0}.seen)"
    drill.found(drill.release(in_class, adding(see.format("Shop"))), size=1)
    drill.shop().see()
    label = f'label="{drill.label}"'
    drill.advice("attribute-not-stored", "Create it in __init__", label, "restart the members")
    assert label in drill.invoke("switch", "next", "--timeout", WAIT_S).output
    in_init = "self.total = 0", "self.total = 0; self.seen = []"
    fix = drill.under_label(in_init, adding(see.format("self")))
    drill.deploy(fix)
    assert drill.shop().see() == 2
    drill.ends_well()


@pytest.mark.drill("type-not-restored")
def test_load_state_leaves_another_type(drill):
    own = """def dump_state(self): return dict(vars(self), counts=dict(self.counts))
    def load_state(self, state): vars(self).update(state, counts={}(state["counts"]))"""
    counts = "self.total = 0", "self.total = 0; self.counts = collections.Counter()"
    drill.found(drill.release(counts, adding(own.format("dict"))), size=1)
    drill.restart("a")
    drill.advice("type-not-restored", "must convert it to a Counter", DEPLOY)
    drill.deploy(drill.release(counts, adding(own.format("collections.Counter"))))
    drill.ends_well()


@pytest.mark.drill("attributes-renamed")
def test_a_new_member_has_renamed_an_attribute(drill):
    renames = [("self.total", "self.sum")] * 3
    drill.found(drill.release())
    drill.group.join("d", machines=(drill.under_label(*renames).Shop,))
    drill.advice("attributes-renamed", "__renamed_fields__", SWITCH, "Then rebuild", at="d")
    drill.add()
    drill.group.settle()
    drill.switch(drill.release(*renames, adding('__renamed_fields__ = {"total": "sum"}')))
    drill.raftyard("member", "rebuild", "d")
    ends_with_the_right_total(drill)


def test_a_new_slot_is_no_problem(drill):
    drill.found(drill.release(), size=1)
    slot = adding('__slots__ = ("note",)'), ("self.total = 0", "self.total = 0; self.note = ''")
    drill.restart("a", drill.under_label(*slot))
    drill.ends_well()


@pytest.mark.drill("program-changed")
@pytest.mark.parametrize("remedy", ["accept both", "migrate"])
def test_stored_values_have_another_type(drill, remedy):
    def typed(annotation):
        return "self.total = 0", f"self.total = 0; self.codes: list[{annotation}] = [7]"

    drill.found(drill.release(typed("int")), size=1)
    drill.restart("a", drill.under_label(typed("str")))
    drill.advice("program-changed", "Accept both types, or declare a version", DEPLOY)
    if remedy == "migrate":
        version = with_arguments("version=2")
        convert = adding("@migration(2)\n    def convert(self): self.codes = ['7']")
        drill.deploy(drill.release(typed("str"), version, convert))
    else:
        drill.deploy(drill.release(typed("int | str")))
    drill.ends_well()


@pytest.mark.drill("version-waits", "CHANGING.md#migrations")
def test_a_version_waits_for_a_member_and_its_migration_is_deleted_later(drill):
    drill.found(drill.release())
    drill.group.client().add_member("d", "127.0.0.1:1", learner=True)
    version = with_arguments("version=2")
    convert = adding("@migration(2)\n    def convert(self): self.total = 100")
    drill.restart("abc", drill.under_label(version, convert))
    drill.advice("version-waits", "waits for d", "remove it")
    drill.raftyard("member", "remove", "d")
    wait_until_sync(lambda: drill.shop().revenue() == 100, WAIT_S)
    drill.group.settle()
    drill.restart("abc", drill.under_label(version, ("version=2", "version=2, oldest_version=2")))
    drill.ends_well()


@pytest.mark.drill("migration-edited", "migration-unknown")
def test_a_script_is_edited_and_a_member_is_rolled_back(drill):
    drill.found(drill.release(source=ON_DISK))
    drill.restart("abc", drill.under_label(("items (name)", "items (name, size)"), source=ON_DISK))
    drill.advice("migration-edited", "Undo the edit, and append a new migration", DEPLOY)
    appended = drill.release(('"]', '", "ALTER TABLE items ADD size"]'), source=ON_DISK)
    drill.switch(appended)
    drill.ends_well()
    assert drill.shop().query("SELECT count(size) FROM items") == [(0,)]
    drill.restart("a", drill.under_label(source=ON_DISK))
    drill.advice("migration-unknown", "Deploy a release that has all the applied SQL scripts")
    drill.restart("a", appended)
    drill.ends_well()


@pytest.mark.drill("environment-differs")
def test_a_member_has_another_setting(drill):
    usual = drill.release(source=ON_DISK)
    drill.found(usual)
    drill.restart(
        "c", drill.under_label(adding("foreign_keys = not Database.foreign_keys"), source=ON_DISK)
    )
    drill.advice("environment-differs", "the same libraries and settings")
    drill.restart("c", usual)
    drill.ends_well()


def test_a_member_whose_sqlite_gives_other_rows_is_rebuilt(drill):
    """Like another version of SQLite, the setting changes a command's effect on one member."""
    tables = '"]', '", "CREATE TABLE kids (id REFERENCES sales ON DELETE CASCADE)"]'
    cancel = adding("""
    @command
    def cancel(self) -> None:
        self.db.execute("INSERT INTO sales VALUES (-1)")
        self.db.execute("INSERT INTO kids VALUES (-1)")
        self.db.execute("DELETE FROM sales WHERE id = -1")
    """)
    drill.found(drill.release(tables, cancel, source=ON_DISK))
    other = adding("foreign_keys = False")
    drill.restart("c", drill.under_label(tables, cancel, other, source=ON_DISK))
    drill.shop("a").cancel()
    drill.advice("state-copy-kept", at="c")
    assert drill.shop("c").query("SELECT * FROM kids") == []
