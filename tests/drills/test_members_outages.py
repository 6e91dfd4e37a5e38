"""Members are down, move, or are lost."""

import asyncio
from functools import partial

import pytest

from consensus import Client, MemberSettings, NotLeader
from consensus.engines.native.membership import replacement
from tests.consensus.hosting.hosts import addresses
from tests.drills.members import TIMEOUT_S, any_origin, group  # noqa: F401
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture
def replace_lost(monkeypatch):
    """Give replicas the setting of ``raftyard serve --replace-lost``."""
    settings = partial(MemberSettings, replaces_lost=True)
    monkeypatch.setattr("consensus.hosting.replica.MemberSettings", settings)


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
    assert "Start the member, or replace it" in group.problem("c", "member-unreachable").remedy
    assert "Repair or replace" in group.problem("c", "redundancy-lost", "without a").remedy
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
@pytest.mark.drill("BACKUP.md#change-addresses")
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
@pytest.mark.drill("BACKUP.md#change-addresses")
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
@pytest.mark.drill("BACKUP.md#recover-from-a-lost-majority")
def test_one_member_continues_after_the_loss_of_the_others(group, origin, survivor):
    group.create(origin)
    if survivor == "a":
        group.join("a", "b")  # the last step of the growth
    group.lose(*set("abc") - {survivor})
    assert "Recover from a lost majority" in group.problem(survivor, "no-leader").remedy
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
    assert "ends after a day" in problem.remedy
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
