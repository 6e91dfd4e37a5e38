"""An operator can read a member that a command has stopped, and skip the command."""

import json
import subprocess
import sys
from unittest.mock import patch

import pytest
from click.testing import CliRunner

from consensus import (
    ConsensusError,
    InvalidCommand,
    NotLeader,
    Refused,
    Replica,
    StorageError,
    SyncClient,
    with_options,
)
from consensus.cli import main
from consensus.engines.native.driver import Driver
from consensus.runtime.behaviours import Behaviour
from consensus.services.failures import notes, resolver
from consensus.services.failures.repeated_skips import RepeatedSkips
from consensus.services.failures.votes import Outcome, Vote
from consensus.testing.machines import POISON, BreakableMachine
from tests.consensus.hosting.hosts import addresses
from tests.consensus.services.failures.machines import WEAK, Shelf, Strict, Table
from tests.waiting import wait_until_sync

slow = pytest.mark.slow


def raftyard(*arguments):
    return CliRunner().invoke(main, [*map(str, arguments)])


def halt(group, names="abc"):
    """Let a command halt these members; return its index."""
    group.proxies["a"].add("before")
    index = group.send("a", "add", "bad")
    for name in names:
        wait_until_sync(lambda name=name: group[name].status().halted, 60)
    return index


def propose(replica, vote):
    """Log a vote. A leader that needs a state may be transferring its leadership meanwhile."""
    started = replica._started()

    def is_logged():
        try:
            started.thread.run(started.runner.node._proposals.propose_vote(vote.encode()))
        except NotLeader:
            return False
        return True

    wait_until_sync(is_logged, 60, "the vote to be logged")


def halted_group(members):
    group = members(Strict, size=1)
    return group, halt(group, "a")


@slow
@pytest.mark.parametrize(("machine", "left"), [(Shelf, [0]), (Table, [])])
def test_a_skip_ends_the_wait_for_a_member_which_then_takes_the_state(members, machine, left):
    group = members(machine)
    group.stop("c")
    WEAK.update(a=1, b=1)
    index = group.send("a", "add_many", 3)
    group.wait_paused(index, "did not answer")
    with pytest.raises(InvalidCommand, match=f"has stopped at index {index}"):
        group["b"].skip_entry(index + 1)
    group["b"].skip_entry(index)
    group["a"].skip_entry(index)
    group.proxies["a"].add("after")
    group.start("c")
    assert group.states() == [[*left, "after"]] * 3
    group.stop(crash=True)
    group.start()
    assert group.states() == [[*left, "after"]] * 3


@slow
@pytest.mark.parametrize("machine", [Shelf, Table])
@pytest.mark.parametrize("crash", [False, True])
def test_a_member_that_has_applied_a_skipped_command_takes_the_state(members, machine, crash):
    group = members(machine)
    index = group["a"].status().applied_index + 1
    group.restart("a", pause_at=index)
    group.proxies["b"].add("skipped")
    group.wait_paused(index, "on request", "a")
    group.proxies["c"].read()
    group.stop("c", crash=crash)
    group["a"].skip_entry(index)
    group.proxies["a"].add("after")
    group.start("c")
    assert group.states() == [["after"]] * 3


@slow
def test_a_member_that_needs_a_snapshot_drops_its_request_to_skip(members):
    group = members(Strict, snapshot_entries=10)
    WEAK.update(a=0, b=0)  # these members apply the command
    group["a"].transfer_leadership("a")
    index = halt(group, "c")
    directory = group["c"].directory
    group.stop("c")
    later = [str(number) for number in range(60)]
    for item in later:
        group.proxies["a"].add(item)
    group["a"].save_snapshot()
    notes.skip_entry(directory, index)
    group.start("c")
    assert group.states() == [["before", "bad", *later]] * 3


@slow
@pytest.mark.drill("state-needed")
@pytest.mark.parametrize(("remedy", "effect"), [("restart", [0]), ("skip", [])])
def test_only_a_learner_has_applied_a_command(members, remedy, effect):
    group = members(Shelf, size=1)
    group.proxies["a"].add("before")
    group.add_learner("d")
    group.start("d")
    group["d"].wait_ready()
    WEAK["a"] = 0
    index = group.send("a", "add_many", 1)
    group.wait_paused(index, f"restart this member. As a last resort, `raftyard skip {index}`", "a")
    if remedy == "skip":
        group["a"].skip_entry(index)
    else:
        WEAK.clear()
        group.stop("a")
        group.start("a")
    group.proxies["a"].add("after")
    assert group.states() == [["before", *effect, "after"]] * 2


@slow
def test_a_learner_takes_the_state_instead_of_skipping(members):
    group = members(Strict, size=1)
    WEAK["a"] = 0  # this member applies the command
    group.add_learner("d")
    group.start("d")
    group["d"].wait_ready()
    index = halt(group, "d")
    group["d"].skip_entry(index)
    assert group.states() == [["before", "bad"]] * 2


def lose_the_state_of_a_skip(group, *, has_snapshots=False):
    """Let b and c apply a command that a skips. Return the index of the vote, where they pause."""
    group.proxies["a"].read()
    index = group["a"].status().applied_index + 1
    group.restart("a", pause_at=index)
    group.proxies["b"].add("kept")
    group.wait_paused(index, "on request", "a")
    group.stop("a")
    for name in "bc" if has_snapshots else "":
        group.proxies[name].read()
        group[name].save_snapshot()
    # The vote of a member that is lost before it sends its state.
    propose(group["b"], Vote(index, "a", Outcome.SKIPPED, skips=1))
    group.wait_paused(index + 1, f"raftyard skip {index + 1}")
    return index + 1


@slow
@pytest.mark.drill("skipped-command-applied")
def test_members_keep_a_skipped_command_if_no_member_has_a_state_without_it(members):
    group = members(Shelf)
    group["b"].skip_entry(lose_the_state_of_a_skip(group))
    group.proxies["c"].add("after")
    group.start("a", pause_at=0)
    assert group.states() == [["kept", "after"]] * 3


@slow
@pytest.mark.parametrize("machine", [Shelf, Table])
@pytest.mark.parametrize("names", ["b", "c", "bc"])
def test_a_replay_keeps_a_skipped_command_that_the_group_has_kept(members, machine, names):
    group = members(machine)
    group["b"].skip_entry(lose_the_state_of_a_skip(group))
    group.proxies["c"].add("after")
    assert group.states() == [["kept", "after"]] * 2
    for _ in range(2):
        group.stop(*names, crash=True)
        group.start(*names)
        assert group.states() == [["kept", "after"]] * 2


@slow
@pytest.mark.parametrize("has_snapshots", [False, True])
def test_a_vote_is_skipped_in_the_directory_of_a_stopped_member(members, has_snapshots):
    group = members(Shelf)
    index = lose_the_state_of_a_skip(group, has_snapshots=has_snapshots)
    group.stop("b")
    notes.skip_entry(group.directory / "b", index)
    group.start("b")
    group.proxies["c"].add("after")
    assert group.states() == [["kept", "after"]] * 2


@slow
@pytest.mark.parametrize(("name", "index", "kept"), [("a", 5, ["skipped"]), ("b", 4, [])])
def test_one_skip_ends_the_pauses_that_two_simultaneous_skips_cause(members, name, index, kept):
    group = members(Shelf)
    group.restart("b", pause_at=1)
    group.proxies["a"].add("skipped")
    group.wait_paused(1, "on request", "b")
    group.stop("c")
    # The leader checks both skips before either takes effect, and no state arrives meanwhile.
    is_simultaneous = patch.object(RepeatedSkips, "_has_chosen_state", return_value=False)
    with is_simultaneous, patch.object(Driver, "_send_state"):
        group["b"].skip_entry(1)
        group.wait_paused(2, "raftyard skip 2", "a")
        propose(group["b"], Vote(1, "c", Outcome.SKIPPED, "a lost state", skips=2))
        group.wait_paused(3, "raftyard skip 3", "b")
        group["a"].skip_entry(2)
        wait_until_sync(lambda: group["a"].status().applied_index == 4, 60)
        group["b"].skip_entry(3)
        group.wait_paused(5, "Skip on one member only", "a")
        group.wait_paused(4, "Skip on one member only", "b")
    group[name].skip_entry(index)
    group.start("c")
    assert group.states() == [kept] * 3


@slow
def test_a_paused_member_does_not_ask_for_a_member_that_was_removed(members):
    group = members(Shelf)
    group.stop("c")
    WEAK.update(a=0, b=0)
    index = group.send("a", "add_many", 1)
    group.wait_paused(index, "Start c")
    group["a"].remove_member("c")
    group.wait_paused(index, "c may have applied it and was removed. As a last resort")
    group["a"].skip_entry(index)
    assert group.states() == [[]] * 2


@slow
def test_the_backup_of_a_halted_leader_has_the_commands_that_it_has_acknowledged(members, tmp_path):
    group = members(Strict)
    group["a"].transfer_leadership("a")
    for number in range(20):
        group.proxies["a"].add(str(number))
    index = halt(group, "a")
    group.stop("b", "c")
    assert group["a"].backup(tmp_path / "backup", consistency="serializable").index == index - 1


def test_a_halted_member_is_backed_up_read_and_resumed(members, tmp_path):
    group, index = halted_group(members)
    reason = group["a"].status().halted
    assert f"at index {index}" in reason
    assert f"raftyard skip {index}" in reason
    assert f"pause_at={index}" in reason
    info = group["a"].backup(tmp_path / "backup", consistency="serializable")
    assert info.index == index - 1
    assert "bad" not in raftyard("backup", "show", tmp_path / "backup").stdout
    assert with_options(group.proxies["a"], consistency="serializable").read() == ["before"]
    group["a"].skip_entry(index)
    assert group.states() == [["before"]]


def test_a_skipped_call_is_not_applied_by_its_repetition(members):
    group = members(Strict, size=1)
    strict = with_options(group.proxies["a"], idempotency_key="k")
    with pytest.raises(ConsensusError):
        strict.add("bad")
    group["a"].skip_entry(1)
    with pytest.raises(Refused, match="skipped"):
        strict.add("bad")


@slow
def test_a_client_skips_a_command_on_the_halted_members(members):
    group = members(Strict, ports=True)
    clients = [*map(group.client_address, "abc")]
    WEAK["c"] = 0  # this member applies the command
    group["c"].transfer_leadership("c")
    index = halt(group, "ab")
    with SyncClient(clients) as client:
        with pytest.raises(InvalidCommand, match=f"has stopped at index {index}"):
            client.skip_entry(index + 1)
        result = raftyard("skip", index, "--endpoints", ",".join(clients))
    assert (result.exit_code, "may have been acknowledged" in result.output) == (0, True)
    group.proxies["a"].add("after")
    assert group.states() == [["before", "after"]] * 3


def test_the_command_checks_the_index_against_the_directory(members):
    group, index = halted_group(members)
    directory = group["a"].directory
    group.stop()
    assert f"index {index}" in raftyard("skip", "--data-dir", directory).output
    result = raftyard("skip", index - 1, "--data-dir", directory)
    assert (result.exit_code, f"has stopped at index {index}" in result.output) == (1, True)
    assert raftyard("skip", index, "--data-dir", directory / "wal").exit_code == 1
    assert raftyard("skip", index, "--data-dir", directory).exit_code == 0
    assert raftyard("skip", index + 2, "--data-dir", directory, "--force").exit_code == 0
    group.start()
    for item in "xyz":  # one of them gets the index that was not in the log
        group.proxies["a"].add(item)
    assert group.states() == [["before", "x", "y", "z"]]
    with pytest.raises(StorageError, match="in use"):
        notes.skip_entry(directory, index)


def test_a_command_of_a_plain_machine_is_skipped(tmp_path):
    address = addresses("a")

    def start():
        replica = Replica("a", address, tmp_path)
        return replica, replica.replicate(BreakableMachine())

    replica, caller = start()
    with replica:
        caller.propose(b"before")
        with pytest.raises(ConsensusError):
            caller.propose(POISON)
    notes.skip_entry(tmp_path, 2)
    replica, caller = start()
    with replica:
        caller.propose(b"after")
        assert caller.query(b"") == [b"before", b"after"]


def test_unreadable_notes_are_not_ignored(members):
    group, index = halted_group(members)
    group["a"].skip_entry(index)
    group.stop()
    (group.directory / "a" / notes.FILE.name).write_text(json.dumps({"format": 1}))
    with pytest.raises(StorageError, match="rebuild"):
        group.start()


PROGRAM = """
import sys
from consensus import Replica
from tests.consensus.services.failures.machines import Shelf

replica = Replica(sys.argv[1], directory=sys.argv[2])
shelf = replica.replicate(Shelf())
with replica:
    if not shelf.read():
        for number in range(40):
            shelf.add(str(number))
        shelf.end_process()
    print(shelf.add("after"))
"""


@slow
@pytest.mark.drill("FAILURES.md#find-a-command-that-hangs-or-crashes-the-process")
def test_a_command_that_kills_the_process_is_found_and_skipped(tmp_path):
    def run():
        command = [sys.executable, "-c", PROGRAM, address, tmp_path]
        return subprocess.run(command, capture_output=True, text=True, timeout=100)

    address = addresses("a")["a"]
    assert run().returncode == 17
    assert "Start the member once more" in raftyard("skip", "--data-dir", tmp_path).output
    assert run().returncode == 17
    assert "raftyard skip 41" in run().stderr
    assert raftyard("skip", 41, "--data-dir", tmp_path).exit_code == 0
    assert [run().stdout, run().stdout] == ["41\n", "42\n"]


def skip_before_a_failure(members, monkeypatch, skipped_machine):
    """Let a skip a command in a replay. The next command has failed on all members."""

    async def crash_comes_first(*_):
        pass

    class Cupboard(Shelf):
        pass

    monkeypatch.setattr(resolver.Resolver, "_save_state", crash_comes_first)
    group = members(Shelf, Cupboard)
    group.activate()
    proxies = [with_options(each, timeout_s=60) for each in group.callers["a"]]
    proxies[skipped_machine].add("skipped")
    index = group["a"].status().applied_index
    WEAK.update(a=1, b=1, c=1)
    with pytest.raises(MemoryError):
        proxies[0].add_many(3)
    group.settle()
    WEAK.clear()
    group.restart("a", crash=True, pause_at=index)
    group.wait_paused(index, "on request", "a")
    group["a"].skip_entry(index)
    return group, index + 1


@slow
@pytest.mark.parametrize("crashes", [False, True])
def test_the_saved_state_of_a_later_failure_does_not_undo_a_skip(members, monkeypatch, crashes):
    group, failed_index = skip_before_a_failure(members, monkeypatch, skipped_machine=0)
    group.wait_paused(failed_index, f"raftyard skip {failed_index}", "a")
    if crashes:
        group.restart("a", crash=True)
        group.wait_paused(failed_index, f"raftyard skip {failed_index}", "a")
    group["a"].skip_entry(failed_index)
    assert group.states() == [[]] * 3


@slow
def test_a_skip_keeps_the_saved_states_of_other_machines(members, monkeypatch):
    group, _ = skip_before_a_failure(members, monkeypatch, skipped_machine=1)
    group["a"].wait_ready()  # until the skip is committed, the others are ready with the old state
    assert group.states() == [[0]] * 3
    assert [cupboard.read() for _, cupboard in group.callers.values()] == [[]] * 3


@slow
def test_a_skip_before_the_activation_agrees_with_the_previous_release(members, monkeypatch):
    monkeypatch.setattr(resolver, "SKIPS_DISCARD_LATER_STATES", Behaviour((99, 0)))
    group, _ = skip_before_a_failure(members, monkeypatch, skipped_machine=0)
    group["a"].wait_ready()  # until the skip is committed, the others are ready with the old state
    assert group.states() == [["skipped", 0]] * 3
