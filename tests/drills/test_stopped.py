"""Drills for members that a command has paused or halted."""

import threading

import pytest

from consensus import ConsensusError, ReadFailed, Replay, with_options
from tests.drills.shop import WAIT_S, adding, with_arguments
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


RISKY = adding("""
    @command
    def risky(self) -> None:
        if HOST.error:
            raise HOST.error
        self.total += 10
""")
HOST = "PRICE = 1", "PRICE = 1\nimport types\nHOST = types.ModuleType('host')\nHOST.error = None"
STRICT = with_arguments("halt_on_error=True")


def found(drill, *changes, failing, error=MemoryError):
    """Start a group in which ``risky`` fails on some hosts; return all hosts by member."""
    releases = {"a": drill.release(RISKY, HOST, *changes)}
    drill.found(releases["a"])
    for name in "bc":
        releases[name] = drill.under_label(RISKY, HOST, *changes)
        drill.restart(name, releases[name])
    for name in failing:
        releases[name].HOST.error = error
    return {name: release.HOST for name, release in releases.items()}


def ends_with(drill, *, command):
    drill.ends_well()
    assert drill.shop().revenue() == len(drill.acknowledged) + 10 * command


@pytest.mark.drill("vote-pending")
@pytest.mark.parametrize("remedy", ["start", "skip"])
def test_a_vote_waits_for_a_member(drill, remedy):
    found(drill, failing="ab")
    drill.group.stop("c")
    index = drill.send("a", "risky")
    for name in "ab":
        drill.advice("vote-pending", "Start c", f"`raftyard skip {index}` discards", at=name)
    if remedy == "skip":
        drill.raftyard("skip", index)
        drill.add()
    drill.group.start("c")
    ends_with(drill, command=remedy == "start")


@pytest.mark.drill("FAILURES.md#read-or-back-up-a-stopped-member")
def test_a_backup_is_taken_before_a_skip(drill, tmp_path):
    found(drill, failing="ab")
    drill.stop_load()
    drill.group.settle()
    drill.group.stop("c")
    index = drill.send("a", "risky")
    for name in "ab":
        drill.advice("vote-pending", "Start c", at=name)
    for consistency in "serializable", "linearizable":
        with pytest.raises(ReadFailed, match=f"restart it with pause_at={index}"):
            drill.group.replicas["a"].backup(
                tmp_path / "backup", consistency=consistency, timeout_s=1
            )
    drill.group.stop("a")
    drill.group.start("a", pause_at=index, wait=False)
    drill.advice("paused-on-request", "without pause_at", at="a")
    drill.group.replicas["a"].backup(tmp_path / "backup", consistency="serializable")
    with Replay(drill.under_label(RISKY, HOST).Shop(), backup=tmp_path / "backup") as replay:
        assert replay.machine.revenue() == len(drill.acknowledged)
    drill.group.stop("a")
    drill.group.start("a", pause_at=0, wait=False)
    drill.advice("vote-pending", "Start c", at="a")
    drill.raftyard("skip", index)
    drill.add()
    drill.group.start("c")
    drill.start_load()
    ends_with(drill, command=False)


@pytest.mark.drill("vote-undecidable")
@pytest.mark.parametrize("remedy", ["more memory", "skip"])
def test_a_command_fails_only_in_the_replay(drill, remedy):
    hosts = found(drill, failing="")
    index = drill.send("a", "risky")
    drill.group.settle()
    drill.group.stop(crash=True)
    for host in hosts.values():
        host.error = MemoryError
    drill.group.start(wait=False)
    for name in "abc":
        drill.advice("vote-undecidable", "its memory", "even if acknowledged", at=name)
    if remedy == "skip":
        drill.raftyard("skip", index)
    else:
        hosts["b"].error = None
        drill.restart("b")
    ends_with(drill, command=remedy != "skip")


@pytest.mark.drill("paused-on-request")
@pytest.mark.parametrize("remedy", ["restart", "skip"])
def test_a_member_is_paused_on_request(drill, remedy):
    found(drill, failing="")
    drill.stop_load()
    drill.group.settle()
    index = drill.group.replicas["a"].status().applied_index + 1
    drill.group.restart("a", pause_at=index)
    drill.shop("b").risky()
    drill.start_load()
    drill.advice("paused-on-request", "without pause_at", f"`raftyard skip {index}` discards")
    if remedy == "skip":
        drill.raftyard("skip", index)
    else:
        drill.group.restart("a", pause_at=0)
    ends_with(drill, command=remedy != "skip")


def has_skipped(drill, index):
    """Skip the command again on a member whose log did not have it yet, as the manual says."""
    replicas = drill.group.replicas.values()
    for replica in replicas:
        if replica.status().halted:
            replica.skip_entry(index)
    return all(replica.status().applied_index >= index for replica in replicas)


@pytest.mark.drill("member-halted", "skip-pending")
@pytest.mark.parametrize("remedy", ["restart", "skip"])
def test_a_command_halts_the_members(drill, remedy):
    hosts = found(drill, STRICT, failing="abc", error=KeyError)
    index = drill.send("a", "risky")
    drill.advice("member-halted", "restart the member", f"raftyard skip {index} --data-dir")
    directories = [drill.group.replicas[name].directory for name in "cba"]
    drill.group.stop()
    if remedy == "skip":
        assert drill.invoke("skip", index, "--data-dir", directories.pop()).exit_code == 0
        drill.group.start("a", wait=False)
        drill.advice("skip-pending", "on each member")
        for directory in directories:
            assert drill.invoke("skip", index, "--data-dir", directory, "--force").exit_code == 0
        drill.group.start(wait=False)
        wait_until_sync(lambda: has_skipped(drill, index), WAIT_S)
    else:
        for host in hosts.values():
            host.error = None
    drill.group.start()
    ends_with(drill, command=remedy != "skip")


@pytest.mark.drill("query-stuck")
@pytest.mark.parametrize("remedy", ["wait", "restart"])
def test_a_query_does_not_end(drill, remedy):
    release = drill.release(adding("@query\n    def slow(self): ENDED.wait(120)"))
    release.ENDED = threading.Event()
    drill.found(release)
    try:
        with pytest.raises(ConsensusError):
            with_options(drill.shop("a"), timeout_s=2, consistency="serializable").slow()
        drill.advice("query-stuck", "Wait, or restart the member")
        if remedy == "wait":
            release.ENDED.set()
        else:
            drill.restart("a")
        drill.ends_well()
    finally:
        release.ENDED.set()
