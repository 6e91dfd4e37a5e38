"""Failed joins, moves, clones and removals. ``tests/installation`` has the real firewalls."""

import asyncio
import json
import re
import shutil
import threading
from socketserver import BaseRequestHandler, TCPServer

import pytest

from consensus import ConfigError, Removed, StorageError
from consensus.hosting.start import joining
from consensus.storage.directory import stored_identity
from consensus.transport.peer import PeerConnection
from consensus.types import PromoteMember
from tests.consensus.hosting.start.product import product  # noqa: F401
from tests.drills.members import TIMEOUT_S, group  # noqa: F401
from tests.waiting import wait_until, wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow


def remedies(replica):
    return " ".join(it.remedy for it in (*replica.health().problems, *replica.report().problems))


@pytest.mark.drill("not-joined", "refusal: would start an empty group")
def test_an_unreachable_joiner_is_not_added_and_can_be_reinstalled_under_its_name(group):
    group.create("founded", "a")
    group.join("b", "a", listen=group.at["c"])
    cause = f"a at {group.at['a']} cannot connect to this member at {group.at['b']}"
    assert "firewall" in group.problem("b", "not-joined", cause).remedy
    assert "majority" not in remedies(group["b"])
    assert group["a"].members() == group.listed("a")
    for _ in "at the first attempt", "after a supervisor's restart":
        with pytest.raises(ConfigError, match="would start an empty group"):
            group.run("b", force_new_cluster=True)
    group.lose("b")
    group.run("b", listen=None)
    group.assert_whole("ab")
    assert [member.context for member in group["a"].list_members()] == [b"", b""]


def test_a_voter_does_not_count_while_the_first_connection_to_it_hangs(group, monkeypatch):
    async def dial_through_firewall(connection, *arguments):
        if (connection._config.node_id, connection._peer) == ("c", "b"):
            await wait_until(lambda: is_open, TIMEOUT_S)
        return await dial(connection, *arguments)

    def has_view_of_complete_group():
        nonlocal report
        report = group["c"].report()
        voters = [it for it in report.members if it.role != "learner" and it.reachable]
        return (
            report.leader == "a"
            and report.from_leader
            and len(voters) == 3
            and all(it.details and it.details.has_state for it in voters)
        )

    dial, is_open, report = PeerConnection.dial, False, None
    monkeypatch.setattr(PeerConnection, "dial", dial_through_firewall)
    group.create("founded", "ab")
    group.run("a", leader_priority=1)
    group.join("c", "a")
    wait_until_sync(has_view_of_complete_group, TIMEOUT_S)
    assert report.tolerated_failures == 0
    is_open = True
    wait_until_sync(lambda: group["c"].report().tolerated_failures == 1, TIMEOUT_S)


def test_a_web_port_in_join_is_not_only_blamed_on_the_secret(group, monkeypatch):
    class BadRequest(BaseRequestHandler):
        def handle(self):
            self.request.recv(65536)
            self.request.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    monkeypatch.setattr(joining, "FIND_TIMEOUT_S", 0)
    with TCPServer(("127.0.0.1", 0), BadRequest) as web:
        threading.Thread(target=web.serve_forever).start()
        group.at["a"] = f"127.0.0.1:{web.server_address[1]}"
        try:
            with pytest.raises(ConfigError, match="not a web port"):
                group.join("b", "a", secret="the secret of this test")
        finally:
            web.shutdown()


@pytest.mark.parametrize("has_log", [False, True])
def test_a_repeated_creation_corrects_the_address_of_an_added_member(product, monkeypatch, has_log):
    product.install("a")
    name = product.create("b", join=product.at["a"]).name
    with monkeypatch.context() as patch:
        patch.setattr(joining, "PromoteMember", lambda _: PromoteMember("nobody"))
        if has_log:
            assert product.start("b").all() == ["first"]
        else:  # an operator can add a member that the leader cannot reach
            product["a"].add_member(name, product.at["b"])
            product.start("b", listen=product.at["x"])
        product.stop("b")
    identity = stored_identity(product.home / "b")
    with pytest.raises(StorageError, match="already has the member"):
        product.create("b")
    product.at["b"] = product.at["x"]
    product.create("b", join=product.at["a"])
    product.start("b")
    product["b"].wait_ready(TIMEOUT_S)
    assert product.voters("a")[name] == product.at["x"]
    assert stored_identity(product.home / "b") == identity
    with pytest.raises(StorageError, match="already has the member"):
        product.create("b", join=product.at["a"])


@pytest.mark.drill("refusal: has data of another group")
def test_only_a_member_without_data_joins_another_group(group, monkeypatch):
    group.create("founded", "a")
    group.run("f", members=group.listed("f"), cluster="another")
    with monkeypatch.context() as patch:
        patch.setattr(joining, "join", lambda *_: asyncio.Event().wait())
        group.join("b", "f")
        group.stop("b")
    with monkeypatch.context() as patch:
        patch.setattr(joining, "PromoteMember", lambda _: PromoteMember("nobody"))
        group.join("b", "a")
        assert group.notes["b"].all() == group.acknowledged
        with pytest.raises(ConfigError, match="has data of another group"):
            group.join("b", "f")
    group.stop("f")
    group.join("b", "a")
    group.assert_whole("ab")


@pytest.mark.drill("no-leader")
def test_an_announced_address_is_used_only_when_the_operator_passes_it(group):
    group.create("founded", "ab")
    group.run("a", members=group.listed("b") | {"a": group.at["c"]})
    remedy = group.problem("b", "no-leader", f"announces {group.at['c']}").remedy
    assert "members=" in group.problem("a", "addresses-not-stored").remedy
    assert "lost majority" not in remedies(group["b"])
    group.run("b", members=json.loads(re.search("members=({.*})", remedy)[1]))
    group.assert_whole("ab")


def test_a_move_to_a_wrong_address_is_undone(group):
    group.create("founded")
    group.run("c", members=group.listed("ab") | {"c": group.at["d"]}, listen=group.at["e"])
    wait_until_sync(lambda: group["a"].members()["c"] == group.at["d"], TIMEOUT_S)
    group.run("c", members=group.listed("abc"), listen=None)
    group.assert_whole("abc")


@pytest.mark.drill("no-leader")
def test_a_member_names_the_address_that_the_group_has_for_it(group):
    group.create("founded")
    group.stop("c")
    group["a"].wait_ready(TIMEOUT_S)
    group["a"].update_member("c", group.at["d"])  # as a clone of a stopped member does
    group.run("c")
    problem = group.problem("c", "no-leader", f"update_member('c', '{group.at['c']}')")
    assert group.at["d"] in problem.cause
    group["a"].update_member("c", group.at["c"])
    group.assert_whole("abc")


@pytest.mark.drill("refusal: is a copy of its directory")
def test_a_clone_of_a_running_member_does_not_start(product):
    product.install("ab")
    product.stop("b")
    shutil.copytree(product.home / "b", product.home / "c")
    product.start("b")
    with pytest.raises(ConfigError, match=f"already runs at {product.at['b']}.*empty dir"):
        product.start("c", address=product.at["c"])
    shutil.rmtree(product.home / "c")
    product.create("c", join=product.at["a"])
    assert product.start("c").all() == ["first"]
    wait_until_sync(lambda: len(product.voters("a")) == 3, TIMEOUT_S)


@pytest.mark.parametrize("undo", ["delete the markers", "recover"])
@pytest.mark.drill("refusal: was removed from its group for good")
def test_removed_members_start_only_when_the_operator_undoes_a_recovery(group, undo):
    group.create("founded")
    group.stop()
    group.run("c", force_new_cluster=True)
    for name in "ab":
        group.run(name, force_new_cluster=undo == "recover")  # as with a shared settings file
        assert "was removed" in group.halt_reason(name)
        group.stop(name)
    group.lose("c")
    for name in "ab":
        with pytest.raises(Removed, match=r"for good.*reported by c.*removed\.json"):
            group.run(name, force_new_cluster=False)
    if undo == "recover":
        group.run("a", force_new_cluster=True)
        group.run("a", force_new_cluster=False)
    else:
        for name in "ab":
            (group.directory / name / "removed.json").unlink()
            group.run(name)
        group["a"].wait_ready(TIMEOUT_S)
        group["a"].remove_member("c")
    group.assert_whole(sorted(group))
