"""The advice of a member that takes no commands depends on the members that answer."""

from consensus.deployment.switch import messages
from consensus.deployment.switch.messages import Standpoint, needed_label, problem
from consensus.deployment.switch.rules import SwitchProgress, SwitchState, Trial

SETTLED = SwitchState("v1", step_index=2)
BEGUN = SwitchState("v1", "v2", step_index=9)
BLOCKED = SwitchProgress("v2", SETTLED, is_blocked=True, needed_label="v1", state_index=6)
PAUSED = {"a": BLOCKED, "b": BLOCKED, "c": SwitchProgress("v1", SETTLED)}
NOBODY = "no member that answers"


def test_a_blocked_leader_knows_that_another_member_can_apply_the_log():
    view = Standpoint("a", "abc", answering="abc", leads=True)
    for members in PAUSED, {"a": BLOCKED}:  # the others have not reported yet
        assert "transferring leadership" in problem(members, view)
        assert needed_label(members, "abc") is None


def test_after_a_crash_each_member_names_the_program_and_the_way_without_it():
    assert needed_label(PAUSED, "ab") == "v1"
    for name in "ab":
        text = problem(PAUSED, Standpoint(name, "abc", answering="ab", leads=name == "a"))
        assert NOBODY in text
        assert "Start c, or start a with the program 'v1'" in text
        assert "`raftyard backup extract --uncommitted --rerun-from 7`" in text


def test_no_command_is_advised_where_restarts_do_it():
    stale = Standpoint("a", "abc", "abc")
    assert "raftyard switch" in problem(PAUSED, stale)
    assert "raftyard switch" not in problem(PAUSED, stale._replace(has_auto_switch=True))
    for is_automatic in False, True:
        failed = SwitchProgress("v2", BEGUN._replace(is_automatic=is_automatic), trial=Trial.FAILED)
        assert ("--abort" in messages.trial_failed("X", {"a": failed}, "a")) != is_automatic


def test_no_abort_is_advised_after_the_abort():
    failed = SwitchProgress("v2", BEGUN._replace(is_automatic=True), trial=Trial.FAILED)
    aborted = SwitchProgress("v1", SwitchState("v1", step_index=10))
    before = messages.trial_failed("X", {"a": failed}, "a")
    assert messages.trial_failed("X", {"a": failed, "c": aborted}, "ac") == before


def test_a_handover_needs_no_restart_of_the_last_member():
    source = SwitchProgress("v1", BEGUN, is_saved=True)
    view = Standpoint("c", "abc", "abc", leads=True)
    assert "hands its state over" in problem(PAUSED | {"c": source}, view)
    assert "Restart b, c " in problem(PAUSED | {"c": source}, view._replace(answering="ac"))


def test_only_a_member_that_answers_is_named_for_its_kept_backup():
    migrating = SwitchState("v2", None, True, 10)
    members = {name: SwitchProgress("v2", migrating, backup_path=f"/{name}") for name in "ab"}
    assert "copy /a from a" in messages.has_migrated(members, "ab")
    assert "copy /b from b" in messages.has_migrated(members, "b")


def test_the_member_with_the_most_commands_is_named():
    members = {"a": BLOCKED, "b": BLOCKED._replace(state_index=9)}
    text = problem(members, Standpoint("a", "ab", answering="ab"))
    assert "Start b with the program 'v1'" in text
    assert "--rerun-from 10`" in text


def test_the_text_of_a_member_that_is_blocked_at_migrate_does_not_depend_on_reports():
    """A ``ReplicaGroup`` would take a second text for a problem that its test has not seen."""
    members = {"a": SwitchProgress("v1", BEGUN, is_blocked=True, needed_label="v2")}
    view = Standpoint("a", "abc", answering="ab")
    before = problem(members, view)
    members["b"] = SwitchProgress("v2", SwitchState("v2", step_index=11))
    assert problem(members, view._replace(earlier_labels={"v1"})) == before
