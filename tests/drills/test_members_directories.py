"""A member starts with a directory that is missing, damaged, old, or of another member."""

import asyncio
import shutil

import pytest

from consensus import ConfigError, ReadFailed, Replica, StorageError
from consensus.hosting.start import joining
from tests.consensus.served import Notes
from tests.drills.members import TIMEOUT_S, any_origin, group  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.slow


def move(group, source, target):
    shutil.rmtree(group.directory / target, ignore_errors=True)
    (group.directory / source).rename(group.directory / target)


@pytest.mark.drill("refusal: belongs to another member")
@pytest.mark.drill("refusal: belongs to another cluster")
@pytest.mark.drill("refusal: another process uses the data directory")
def test_a_directory_names_its_owner(group):
    group.create("founded", "a", cluster="shop")
    second = Replica("b", group.listed("b"), group.directory / "a")
    second.replicate(Notes())
    with pytest.raises(StorageError, match=r"is in use by process.*use another directory"):
        second.start()
    with pytest.raises(StorageError, match="start with the cluster name 'shop'"):
        group.run("a", cluster="store")
    move(group, "a", "b")
    with pytest.raises(StorageError, match=r"with the member name 'a'.*its own directory"):
        group.run("b", members=group.listed("b"))
    move(group, "b", "a")
    group.run("a")
    group.join("b", "a")
    group.assert_whole("ab")


@any_origin
@pytest.mark.drill("refusal: forbids this member to bootstrap a group")
@pytest.mark.drill("refusal: restarted with a different data directory")
@pytest.mark.drill("refusal: cannot join the group")
@pytest.mark.drill("refusal: was removed from its group for good")
def test_an_empty_directory_is_mounted_again_or_replaced(group, origin):
    group.create(origin)
    group.stop("a")
    move(group, "a", "volume")
    with pytest.raises((StorageError, ConfigError), match=r"forbids this .*join under a new name"):
        group.run("a", bootstrap=False)
    with pytest.raises(ConfigError, match=r"original data.*join with a new name"):
        group.join("a", "b")
    group.run("a")
    assert "original data, or remove it and join with a new name" in group.halt_reason("a")
    group.stop("a")
    move(group, "volume", "a")
    group.run("a")
    group.assert_whole("abc")

    group.stop("a")
    group.at["d"] = group.at["a"]
    with pytest.raises(ConfigError, match="is lost, remove it first"):
        group.join("d", "b")
    group["b"].wait_ready(TIMEOUT_S)
    group["b"].remove_member("a")
    group.run("a")
    assert "a new name, and start it with an empty directory" in group.halt_reason("a")
    group.stop("a")
    group.join("d", "b")
    group.assert_whole("bcd")


@pytest.mark.parametrize("origin", ["founded", "restored"])
@pytest.mark.drill("no-leader")
def test_a_majority_without_its_volumes_waits(group, origin):
    group.create(origin)
    group.stop()
    for name in "ab":
        move(group, name, f"volume of {name}")
        group.run(name)
    assert "wrong data directory" in group.problem("a", "no-leader", "waits for c").remedy
    with pytest.raises(ReadFailed):
        group["a"].wait_ready(2)  # four election timeouts
    group.run("c")
    for name in "ab":
        assert "original data" in group.halt_reason(name)
    group.stop("a", "b")
    for name in "ab":
        move(group, f"volume of {name}", name)
        group.run(name)
    group.assert_whole("abc")


@any_origin
@pytest.mark.drill("refusal: the log is damaged or missing")
@pytest.mark.drill("refusal: identity.json is missing")
def test_a_member_without_its_log_or_identity_is_replaced(group, origin):
    group.create(origin)
    group.stop("a")
    move(group, "a/identity.json", "copy")
    with pytest.raises(StorageError, match=r"restore it from a copy, or .* under a new name"):
        group.run("a")
    move(group, "copy", "a/identity.json")
    group.run("a")
    group.assert_whole("abc")

    group.stop("a")
    shutil.rmtree(group.directory / "a/wal")
    with pytest.raises(StorageError, match=r"If an intact majority runs.* under a new name"):
        group.run("a")
    group.lose("a")
    group.replace("a", "d", "b")
    group.assert_whole("bcd")


@pytest.mark.drill("refusal: the log is damaged or missing")
def test_the_only_member_restores_a_backup(group):
    group.create("founded", "a")
    group["a"].backup(group.directory / "backup")
    group.stop("a")
    shutil.rmtree(group.directory / "a/wal")
    with pytest.raises(StorageError, match=r"only member.*from a backup"):
        group.run("a")
    with pytest.raises(StorageError, match="move the directory away"):
        group.run("a", restore=group.directory / "backup")
    move(group, "a", "damaged")
    group.run("a", restore=group.directory / "backup")
    group.assert_whole("a")


@pytest.mark.drill("refusal: left over from an abandoned group")
def test_a_peer_of_an_abandoned_group_is_stopped(group):
    group.create("grown", "ac")
    group.stop()
    group.lose("a")
    group.acknowledged.clear()
    group.run("a")
    group.write("a")
    group.run("c")
    assert "stop c and start a once with force_new_cluster" in group.halt_reason("a")
    group.lose("c")
    group.run("a", force_new_cluster=True)
    group.run("c")
    group.assert_whole("ac")


@pytest.mark.drill("refusal: tried to join a group in which")
def test_a_member_that_began_to_join_an_abandoned_group_begins_again(group, monkeypatch):
    group.run("a", members=group.listed("a"))
    with monkeypatch.context() as patch:
        patch.setattr(joining, "join", lambda *_: asyncio.Event().wait())
        group.join("b", "a")
        group.stop("b")
    group.lose("a")
    group.create("founded", "a")
    group.run("b")
    group.problem("b", "not-joined", "let b join with an empty directory")
    group.lose("b")
    group.run("b")
    group.assert_whole("ab")


@pytest.mark.parametrize(("origin", "kept"), [("founded", "ab"), ("grown", "c")])
@pytest.mark.drill("refusal: has committed entries that the leader lacks")
def test_a_majority_returns_to_older_copies(group, origin, kept):
    group.create(origin)
    group.stop()
    copied = [*group.acknowledged]
    for name in "ab":
        shutil.copytree(group.directory / name, group.directory / f"old {name}")
    for name in "abc":
        group.run(name)
    for _ in range(20):
        group.write("c")
    term = group["c"].status().engine.term
    group.stop("c", "a", "b")
    for name in "ab":
        move(group, f"old {name}", name)
        group.run(name)
    while group["a"].status().engine.term <= term + 2:  # the stop may have begun further terms
        group["a"].transfer_leadership()
    group.notes["a"].add("after the return")
    group.run("c")
    advice = "or start it with force_new_cluster (--force-new-cluster). Otherwise replace c"
    assert advice in group.halt_reason("c")
    if kept == "ab":
        group.acknowledged = [*copied, "after the return"]
        group.stop("c")
        group.replace("c", "d", "a")
    else:
        group.stop("a", "b")
        group.run("c", force_new_cluster=True)
        group.join("d", "c")
    group.assert_whole(f"{kept}d")


def test_a_reverted_member_that_halts_does_not_claim_to_have_the_newer_data(group):
    group.create("founded")
    group.stop()
    for name in "ab":
        shutil.copytree(group.directory / name, group.directory / f"old {name}")
    for name in "abc":
        group.run(name)
    for _ in range(10):  # more terms than the others reach without c
        group["c"].transfer_leadership()
    group.write("c")
    group.stop("c", "a", "b")
    for name in "ab":
        move(group, f"old {name}", name)
        group.run(name)
    for _ in range(5):  # at a's last index, c has a later term even if some elections have failed
        group.notes["a"].add("after the return")
    group.stop("a", "b")
    for name in "ca":
        group.run(name)
    reason = group.halt_reason("a")
    assert "a has committed entries that the leader lacks: its directory or others" in reason
    assert reason.index("First find out which") < reason.index("To keep a's data")
    group.stop("a")
    group.run("c", force_new_cluster=True)
    group.join("d", "c")
    group.assert_whole("cd")
