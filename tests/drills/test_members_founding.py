"""A group is founded and grows, and two groups never look like one."""

import pytest

from consensus import ChangeRefused, ConfigError, StorageError, SyncClient, proxy
from consensus.engines.native.member import RunningMember
from consensus.engines.native.policy import MemberPolicy
from tests.consensus.hosting.hosts import SECRET
from tests.consensus.served import Notes
from tests.drills.members import any_origin, group, load, wait_for_health  # noqa: F401
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow

one_founder = pytest.mark.parametrize("origin", ["founded", "restored"])


def wildcard(address):
    return address.replace("127.0.0.1", "0.0.0.0")


@one_founder
@pytest.mark.drill("MEMBERS.md#from-one-member-to-three")
def test_one_member_grows_to_three_and_no_call_fails(group, origin):
    group.create(origin, "a", secret=SECRET)
    with SyncClient([group.endpoints[name] for name in "cba"], secret=SECRET) as client:
        notes = proxy(client, Notes)

        def call():
            group.acknowledged.append("under load")
            assert notes.add("under load") == len(notes.all()) == len(group.acknowledged)

        with load(call):
            for name in "bc":
                group.join(name, "a", secret=SECRET)
            wait_for_health(client)
            group.join("a", "b")
            wait_for_health(client)
    group.assert_whole("abc")
    group.lose("a")
    with pytest.raises(ConfigError, match="its member 'a' had data"):
        group.run("a")


@pytest.mark.parametrize("remedy", ["start", "shorter list"])
@pytest.mark.drill("no-leader")
def test_a_new_group_waits_for_its_last_member(group, remedy):
    for name in "ab":
        group.run(name, members=group.listed("abc"))
    assert "Start c," in group.problem("a", "no-leader", "waits for c").remedy
    if remedy == "start":
        group.run("c", members=group.listed("abc"))
        group.assert_whole("abc")
    else:
        group.lose("a", "b")
        group.create("founded", "ab")


@pytest.mark.drill("refusal: is from a group founded by")
def test_a_founder_whose_list_lacks_a_member_begins_again(group):
    for name, listed in ("c", "abc"), ("b", "abc"), ("a", "ab"):
        group.run(name, members=group.listed(listed))
    group.problem("a", "no-leader", "waits for b")
    with pytest.raises(StorageError, match="If that group never served, empty the directory"):
        group.run("a", members=group.listed("abc"))
    group.lose("a")
    group.run("a", members=group.listed("abc"))
    group.assert_whole("abc")


@pytest.mark.drill("not-joined")
def test_a_member_that_joins_learns_of_its_mistyped_address(group):
    group.create("founded", "a")
    group["a"].add_member("b", group.at["e"])
    with pytest.raises(ConfigError, match="correct it with update_member"):
        group.join("b", "a")
    group["a"].update_member("b", group.at["b"])
    group.join("b", "a")
    group.assert_whole("ab")


@pytest.mark.drill("not-joined")
def test_an_addition_with_a_wrong_address_is_corrected_or_undone(group):
    group.create("founded", "a")
    for name, wrong in ("b", "e"), ("c", "f"):
        group["a"].add_member(name, group.at[wrong])
        group.write("a")
    group["a"].remove_member("c")
    group.run("b", members=group.listed("ab"), join=True)
    assert "update_member('b'" in group.problem("b", "not-joined", group.at["e"]).remedy
    group["a"].update_member("b", group.at["b"])
    group.assert_whole("ab")


@one_founder
@pytest.mark.drill("refusal: cannot bootstrap a new group")
def test_a_founder_is_refused_beside_a_running_group(group, origin):
    group.create(origin, "a", cluster="shop")
    restore = group.arguments["a"].get("restore")
    for name in "bc":
        with pytest.raises(ConfigError, match=r'start it with join=".*without restore'):
            group.run(name, members=group.listed("abc"), restore=restore)
        assert not (group.directory / name).exists()
    for name in "bc":
        group.run(name, members=group.listed("abc"), join=group.at["a"])
    group.assert_whole("abc")


@one_founder
@pytest.mark.drill("other-group")
@pytest.mark.drill("MEMBERS.md#two-groups-created-by-accident")
@pytest.mark.drill("refusal: is from a group founded by")
def test_members_with_a_longer_list_wait_and_are_reported(group, origin):
    group.create(origin, "a")
    group.stop("a")
    longer = group.arguments["a"] | {"members": group.listed("abc")}
    for name in "cb":
        group.run(name, **longer)
    group.problem("b", "no-leader", "waits for a")
    if origin == "founded":
        with pytest.raises(StorageError, match=r"start with the original list.*loses their writes"):
            group.run("a", **longer)
    group.run("a")
    problem = group.problem("b", "other-group", group.at["a"])
    assert not problem.is_warning
    assert "empty their data directories (this loses their writes)" in problem.remedy
    assert group.problem("a", "other-group", "b, c").is_warning
    for command in "status", "health":
        exit_code, output = group.command(command, "abc")
        assert exit_code == 1
        assert "another group" in output

    group.lose("b", "c")
    for name in "bc":
        group.join(name, "a")
    group.assert_whole("abc")


@pytest.mark.drill("other-group")
def test_a_member_that_has_joined_takes_no_part_in_a_second_group(group):
    group.create("grown", "ab")
    group.stop("b")
    for name in "dc":
        group.run(name, members=group.listed("bcd"))
    group.problem("c", "no-leader", "waits for b")
    group.run("b")
    assert not group.problem("c", "other-group", group.at["b"]).is_warning
    group.lose("c", "d")
    group.join("c", "a")
    group.assert_whole("abc")


@pytest.mark.drill("member-refused")
def test_a_founder_that_has_lost_its_directory_is_no_other_group(group, monkeypatch):
    group.create("founded", "a")
    for name in "bc":
        group.join(name, "a")
    group.assert_whole("abc")
    group.lose("a")
    with monkeypatch.context() as patch:
        # The first refusal halts the member and closes its port, which ends the problem.
        patch.setattr(RunningMember, "_data_lost", lambda member, peer: None)
        group.run("a")
        for name in "bc":
            group.problem(name, "member-refused", "a restarted with a different data directory")
            assert "other-group" not in group.command("status", name)[1]
    assert "a restarted with a different data directory" in group.halt_reason("a")
    group.problem("bc", "member-unreachable")
    assert "other-group" not in group.command("status", "abc")[1]
    group.lose("a")
    group["b"].remove_member("a")
    group.join("d", "b")
    group.assert_whole("bcd")


@pytest.mark.drill("other-group")
@pytest.mark.drill("refusal: bootstrapped alone")
def test_the_endpoints_of_two_lone_members_are_not_healthy(group):
    group.create("founded", "a")
    group.run("b", members=group.listed("b"))
    for command in "status", "health":
        exit_code, output = group.command(command, "ab")
        assert exit_code == 1
        assert f"{group.endpoints['b']} is in a group of b" in output
    assert group.command("status", "a")[0] == 0
    with pytest.raises(ConfigError, match="To keep that data, start without join"):
        group.join("a", "b")
    group.run("a")
    with pytest.raises(ConfigError, match="To join without it, use an empty directory"):
        group.join("b", "a")
    group.lose("b")
    group.join("b", "a")
    group.assert_whole("ab")


def test_the_first_member_keeps_join_when_the_group_shrinks_again(group):
    group.create("grown", "ab")
    group.join("a", "b")
    group["a"].transfer_leadership("a")
    group["a"].remove_member("b")
    group.lose("b")
    group.run("a")
    group.assert_whole("a")


def test_two_groups_with_equal_names_differ_by_their_directories(group):
    group.create("founded", "a")
    with group.pop("a"):
        group.directory /= "second"
        group.start("a", {"a": group.at["b"]}, client_address=group.endpoints["b"])
        assert "belong to different groups" in group.command("health", "ab")[1]


@pytest.mark.drill("refusal: other members cannot connect to")
def test_a_founder_with_a_wildcard_is_refused(group):
    members = group.listed("ab")
    with pytest.raises(ConfigError, match=r"its own address, and set listen="):
        group.run("a", members=members | {"a": wildcard(members["a"])}, secret=SECRET)
    for name in "ba":  # tests listen only on loopback
        group.run(name, members=members, listen=members[name])
    group.assert_whole("ab")


@pytest.mark.parametrize("way", ["join", "add"])
@pytest.mark.drill("refusal: a new member cannot connect to")
def test_a_lone_member_with_a_wildcard_grows(group, way):
    real, remote = "a.invalid:7001", "b.invalid:7001"
    second = {"members": {"b": remote}, "listen": group.at["b"], "dial": {real: group.at["a"]}}
    lone = {"a": wildcard(group.at["a"])}
    group.run("a", members=lone, listen=group.at["a"], dial={remote: group.at["b"]})
    group.assert_whole("a")
    if way == "join":
        with pytest.raises(ConfigError, match="Give the real address of a in join="):
            group.run("b", join=group.at["a"], **second)
        group.run("b", join=real, **second)
    else:
        with pytest.raises(ChangeRefused, match=r"update_member\(\)"):
            group["a"].add_member("b", remote, learner=True)
        group["a"].update_member("a", real)
        members = group["a"].add_member("b", remote)
        group.run("b", join=True, **second | {"members": members})
    group.assert_whole("ab")
    group.run("a")
    group.assert_whole("ab")
    assert group["b"].members() == {"a": real, "b": remote}


@pytest.mark.drill("member-refused")
def test_a_late_founder_of_an_earlier_release_is_told_to_upgrade(group, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # as 0.12 has founded groups
    for name in "ba":
        group.run(name, members=group.listed("abc"))
    for name in "ab":
        group.write(name)
    with monkeypatch.context() as patch:
        patch.setattr("consensus.transport.peer.__version__", "0.12.0")
        group.run("c", members=group.listed("abc"))
        group.problem("a", "member-refused", "or a later release")
        group.stop("c")
    group.run("c")
    group.assert_whole("abc")


@pytest.mark.drill("member-refused")
def test_a_member_with_another_secret_is_not_shown_as_down(group):
    group.create("founded", secret=SECRET)
    group.run("c", secret=SECRET + "!")
    assert "change its settings" in group.problem("a", "member-refused", "with c").remedy
    group.run("c", secret=SECRET)
    group.assert_whole("abc")


@pytest.mark.drill("member-refused")
def test_a_member_that_uses_the_new_secret_too_early_is_not_shown_as_down(group):
    new = SECRET + "!"
    group.create("founded", secret=SECRET)
    group.run("c", secret=new, accepted_secret=SECRET)
    group.problem("a", "member-refused", "Give c a secret or certificate that the others accept")
    wait_until_sync(lambda: "another secret" in group["c"].report().members[0].refusal, 60)
    group.run("c", secret=SECRET, accepted_secret=None)
    group.assert_whole("abc")


@pytest.mark.drill("not-joined")
def test_the_status_shows_why_an_endpoint_has_not_joined(group):
    group.create("founded", "ab")
    group.stop("b")
    wait_until_sync(lambda: group["a"].report().leader is None, 60)
    group.join("c", "a")
    group.problem("c", "not-joined", f"cannot connect to b at {group.at['b']}")
    _, output = group.command("status", "ac")
    assert f"{group.endpoints['c']} has the error not-joined" in output
    group.run("b")
    group.assert_whole("abc")
