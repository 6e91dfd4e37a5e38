"""Members are down, move, or are lost."""

import asyncio

import pytest

from consensus import Client, Consistency, NotLeader, ReadFailed, Replica
from consensus.engines.native.membership import replacement
from consensus.storage.host_record import HostRecord
from tests.consensus.hosting.hosts import addresses
from tests.consensus.served import Notes
from tests.drills.members import TIMEOUT_S, any_origin, group  # noqa: F401
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow


@pytest.fixture
def replace_lost(monkeypatch):
    """Give ``replace_lost=True`` to each replica that joins by an address."""
    construct = Replica.__init__

    def replacing(self, *arguments, join=False, **options):
        construct(self, *arguments, join=join, replace_lost=isinstance(join, str), **options)

    monkeypatch.setattr(Replica, "__init__", replacing)


@any_origin
@pytest.mark.drill("no-leader")
@pytest.mark.drill("member-unreachable")
@pytest.mark.drill("redundancy-lost")
def test_members_that_are_down_are_started_or_replaced(group, origin):
    group.create(origin)
    group.stop("a", "b")
    assert "Start a majority" in group.problem("c", "no-leader").remedy
    group.run("b")
    group.write("c")
    remedy = group.problem("c", "member-unreachable").remedy
    assert "Otherwise start the member. Replace it only if its data is lost" in remedy
    assert "Do not stop another" in group.problem("c", "redundancy-lost", "without a").remedy
    group.run("a")
    group.assert_whole("abc")

    group.lose("a")
    group.problem("c", "member-unreachable", "member a")
    group.run("d", members=group["c"].replace_member("a", "d", group.at["a"]), join=True)
    group.assert_whole("bcd")


@pytest.mark.parametrize(("origin", "remedy"), [("restored", "start"), ("grown", "remove")])
@pytest.mark.drill("not-joined")
def test_a_join_waits_for_a_member_that_is_down(group, origin, remedy):
    group.create(origin)
    group.stop("a")
    wait_until_sync(lambda: not is_counted(group, "a"), TIMEOUT_S)
    group.join("d", "b")
    assert "Start or remove" in group.problem("d", "not-joined", "a cannot be reached").remedy
    if remedy == "start":
        group.run("a")
    else:
        group["b"].remove_member("a")
    group.assert_whole(sorted(group))


def is_counted(group, name):
    """Return whether the leader may still rely on a member that has stopped."""
    report = group["b"].report()
    (member,) = [each for each in report.members if each.name == name]
    return not report.from_leader or (member.last_contact_s or 0) < 2


@any_origin
@pytest.mark.drill("addresses-not-stored")
@pytest.mark.drill("MEMBERS.md#change-addresses")
def test_all_members_move(group, origin):
    group.create(origin)
    group.stop()
    group.at |= addresses("abc")
    moved = group.listed("abc")
    group.run("a", members=moved)
    assert "Start a majority" in group.problem("a", "addresses-not-stored").remedy
    for name in "bc":
        group.run(name, members=moved)
    group.assert_whole("abc")
    assert group["c"].members() == moved


@any_origin
@pytest.mark.drill("address-unused")
@pytest.mark.drill("MEMBERS.md#change-addresses")
def test_an_unused_address_is_corrected_or_used(group, origin):
    group.create(origin)
    former = group.arguments["b"]["members"]
    moved = addresses("a")
    for remedy in "correct the arguments", "Start that member at its new address":
        group.run("b", members=former | moved)
        assert remedy in group.problem("b", "address-unused").remedy
        if remedy == "correct the arguments":
            group.run("b", members=former)
        else:
            group.run("a", members=group.arguments["a"]["members"] | moved)
        group.assert_whole("abc")
    assert group["c"].members() == group.listed("bc") | moved


@pytest.mark.parametrize(
    ("origin", "survivor"), [("founded", "b"), ("grown", "a"), ("grown", "b"), ("restored", "b")]
)
@pytest.mark.drill("no-leader")
@pytest.mark.drill("MEMBERS.md#recover-from-quorum-loss")
def test_one_member_continues_after_the_loss_of_the_others(group, origin, survivor):
    group.create(origin)
    if survivor == "a":
        group.join("a", "b")  # the last step of the growth
    group.lose(*set("abc") - {survivor})
    assert "Recover from quorum loss" in group.problem(survivor, "no-leader").remedy
    group.run(survivor, force_new_cluster=True)
    for name in "de":
        group.join(name, survivor)
    group.assert_whole(f"{survivor}de")


def test_an_error_about_lost_members_also_names_the_member_that_answers(group):
    group.create("founded")
    group.lose("b", "c")
    group.problem("a", "no-leader")

    async def error_of_last_attempt():
        async with Client([group.endpoints[name] for name in "abc"]) as client:
            for _ in "abc":
                try:
                    client._route.failed(await client._route.choose(TIMEOUT_S))
                except NotLeader as error:
                    text = str(error)
            return text

    def names_all():
        text = asyncio.run(error_of_last_attempt())
        return text.count("cannot be reached") == 2 and "but has no leader" in text

    wait_until_sync(names_all, TIMEOUT_S)


@pytest.mark.parametrize("origin", ["grown", "restored"])
@pytest.mark.drill("member-replaced")
@pytest.mark.usefixtures("replace_lost")
def test_the_warning_about_a_replacement_ends_after_a_day(group, origin, monkeypatch):
    group.create(origin)
    group.lose("a")
    group.at["d"] = group.at["a"]
    group.join("d", "b")
    problem = group.problem("c", "member-replaced", "has replaced a")
    assert problem.is_warning
    assert "clears after a day" in problem.remedy
    monkeypatch.setattr(replacement, "RECENT_S", 1)
    group.assert_whole("bcd")


@pytest.mark.usefixtures("replace_lost")
def test_only_a_silent_learner_is_replaced_and_by_a_learner(group):
    group.create("founded", "a")
    group.run("b", members=group["a"].add_member("b", group.at["b"], learner=True), join=True)
    group.write("b")
    group.run("c", members={"c": group.at["b"]}, listen=group.at["c"], join=group.at["a"])
    group.problem("c", "not-joined")
    assert group["a"].members() == group.listed("ab")
    group.lose("b")
    group.run("c", listen=None)
    group["c"].wait_ready(TIMEOUT_S)
    assert group.notes["c"].all() == group.acknowledged
    assert {it.id: it.learner for it in group["a"].list_members()} == {"a": False, "c": True}


@pytest.mark.usefixtures("replace_lost")
def test_a_copied_address_replaces_nobody_until_it_is_corrected(group, monkeypatch):
    group.create("founded")
    group.stop("b")
    # Every holder counts as lost, as b does after a long restart.
    monkeypatch.setattr(replacement, "_check_lost", lambda leader, former: None)
    group.run("d", members={"d": group.at["b"]}, listen=group.at["d"], join=group.at["a"])
    group.problem("d", "not-joined", f"cannot connect to this member at {group.at['b']}")
    assert group["a"].members() == group.listed("abc")

    group.run("d", members=group.listed("d"))
    group.run("b")
    group.assert_whole("abcd")


@pytest.mark.drill("not-joined")
@pytest.mark.usefixtures("replace_lost")
def test_a_refused_replacement_waits_for_the_operator_after_the_day(group, monkeypatch):
    group.create("founded")
    group.lose("c")
    group.at |= {"d": group.at["c"], "e": group.at["b"]}
    group.join("d", "a")
    group["d"].wait_ready(TIMEOUT_S)
    group.stop("b")
    group.join("e", "a")
    wait_until_sync(lambda: HostRecord.read(group.directory / "e").awaits_removal, TIMEOUT_S)

    group.stop("e")
    monkeypatch.setattr(replacement, "RECENT_S", 0)
    monkeypatch.setattr(replacement, "SILENT_TIMEOUTS", 0)
    group.run("e")
    group.problem("e", "not-joined", "run `raftyard member remove b`")
    assert group["a"].members() == group.listed("abd")
    group["a"].remove_member("b")
    group.assert_whole("ade")
    assert not HostRecord.read(group.directory / "e").awaits_removal


def labelled(label):
    class Labelled(Notes, label=label):
        pass

    return Labelled


@pytest.mark.usefixtures("replace_lost")
@pytest.mark.parametrize("restarted", ["", "b"])
def test_a_rolling_update_continues_after_a_replacement_in_a_switch(group, restarted):
    """A leader that has restarted with the next label can send neither its state nor its log."""

    def wait_for_probe(name):
        wait_until_sync(lambda: group[name].health().ready, TIMEOUT_S, f"{name} is ready")

    group.create("founded", machine=labelled("v1"), snapshot_entries=4, history_snapshots=0)
    for _ in range(20 if restarted else 0):
        group.write("a")
    group["a"].begin_switch("v2")
    for name in restarted:
        group.run(name, machine=labelled("v2"))
        wait_for_probe(name)
        group["a"].transfer_leadership(name)
    group.lose("c")
    group.at["d"] = group.at["c"]
    group.join("d", "a", machine=labelled("v2"))
    wait_for_probe("d")
    with pytest.raises(ReadFailed):  # it has no state
        group["d"].backup(group.directory / "backup", consistency=Consistency.SERIALIZABLE)
    for name in "ba".removeprefix(restarted):
        group.run(name, machine=labelled("v2"))
        wait_for_probe(name)
    group["d"].wait_ready(TIMEOUT_S)
    group.write("d")
    assert group.notes["d"].all() == group.acknowledged
    assert {it.id: it.learner for it in group["d"].list_members()} == dict.fromkeys("abd", False)
