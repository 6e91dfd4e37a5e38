"""An address under two spellings, and an address behind a port mapping."""

import contextlib

import pytest

from consensus import ConfigError
from consensus.engines.native.policy import MemberPolicy
from consensus.launcher.ports import free_addresses
from consensus.runtime.net import resolver
from consensus.runtime.net.addresses import split_address
from tests.balancers import Relays
from tests.consensus.hosting.hosts import SECRET
from tests.drills.members import TIMEOUT_S, group  # noqa: F401
from tests.message_limits import WORDS_MAX
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow


def alias(address):
    return address.replace("127.0.0.1", "localhost")


@pytest.mark.drill("no-leader", "refusal: under another spelling")
def test_founders_that_are_listed_twice(group):
    def listed_twice(name):
        return group.listed("abc") | {name: alias(group.at[name]), "twin": group.at[name]}

    group.run("a", members={"a": alias(group.at["a"]), "x": group.at["a"], "y": group.at["b"]})
    problem = group.problem("a", "no-leader", f"{group.at['a']} leads to this member itself")
    assert alias(group.at["a"]) in problem.cause
    assert "move its directory away" in problem.remedy
    assert len(f"{problem.cause} {problem.remedy}".split()) <= WORDS_MAX
    with pytest.raises(ConfigError, match="under another spelling"):
        group.run("b", members=listed_twice("b"))

    group.lose("a")
    group.create("founded")


@pytest.mark.drill("other-group")
def test_the_status_explains_one_founder_with_another_spelling(group, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # as 0.12 has founded groups
    for name in "bc":
        group.run(name, members=group.listed("abc"))
    group["b"].wait_ready(TIMEOUT_S)
    group.write("b")
    with pytest.raises(ConfigError, match="under another spelling"):
        group.run("d", members=group.listed("abc") | {"d": alias(group.at["a"])})
    group.stop("b", "c")  # the mistake is not found at startup while they are down
    group.run("d", members=group.listed("abc") | {"d": alias(group.at["a"])})
    for name in "bc":
        group.run(name)
    wait_until_sync(lambda: "member itself" in group.command("status", "bcd")[1], TIMEOUT_S)
    assert "Stop it, and move its directory away" in group.command("status", "bcd")[1]

    group.lose("d")
    group.run("a", members=group.listed("abc"))
    group.assert_whole("abc")


@pytest.mark.drill("member-refused")
def test_a_working_group_with_a_member_that_is_listed_twice(group, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # as 0.12 has founded groups
    members = group.listed("abc") | {"twin": alias(group.at["a"])}
    for name in "abc":
        group.run(name, members=members)
    group["a"].wait_ready(TIMEOUT_S)
    group.write("a")
    group["a"].transfer_leadership("b")

    def advice():
        return " ".join(group["b"].report().problems)

    wait_until_sync(lambda: "both addresses lead to the same member" in advice(), TIMEOUT_S)
    assert "remove twin" in advice()
    group["a"].remove_member("twin")
    group.assert_whole("abc")


@pytest.mark.drill("not-joined")
def test_a_member_behind_a_port_mapping_listens_on_the_inner_port(group, monkeypatch):
    group.create("founded", "a", secret=SECRET)
    group.write("a")
    (inner,) = free_addresses(1)
    outer_port = split_address(group.at["b"])[1]
    with contextlib.closing(Relays()) as gateway:
        gateway.add(group.at["b"], inner)
        with monkeypatch.context() as inside:  # the gateway's address is not that of the container
            inside.setattr(resolver.socket, "getaddrinfo", _with_address("192.0.2.9"))
            group.at["b"] = f"localhost:{outer_port}"
            with pytest.raises(ConfigError, match="port mapping, listen= needs the inner port"):
                group.join("b", "a", secret=SECRET)
        group.join("b", "a", listen=inner, secret=SECRET)
        group.assert_whole("ab")
        group.stop()


def _with_address(ip):
    real = resolver.socket.getaddrinfo
    return lambda host, *more, **named: real(ip if host == "localhost" else host, *more, **named)
