"""The explanations of a member that cannot work with a leader."""

import itertools

import attrs

from consensus.engines.native.membership.peers import LinkState
from consensus.hosting.start.diagnosis import Diagnosis
from consensus.hosting.start.joining import NOT_JOINED
from consensus.transport.handshake import Description
from consensus.types import Member
from tests.message_limits import WORDS_MAX

OWN, PEER = "10.0.0.2:7001", "10.0.0.1:7001"
LINKS = (
    LinkState(PEER, is_connected=True),
    LinkState(PEER, is_heard=True, failure="X"),
    LinkState(PEER, is_heard=True, failure="X", is_refused=True),
    LinkState(PEER, is_heard=True, failure="X", announced="10.0.9.1:7001"),
)


def test_a_silent_peer_leaves_a_voter_with_the_advice_about_quorum_loss():
    outdated = {PEER: Description((), {}, name="a", leader="a")}
    links = {"a": LinkState(PEER, failure="X")}
    diagnosis = Diagnosis(name="b", address=OWN, listen=OWN, links=links, answers=outdated)
    assert diagnosis.finding() is None


def test_the_firewall_is_not_blamed_for_a_port_on_loopback():
    def finding(listen):
        links, answers = {"a": LINKS[0]}, {PEER: Description((), {}, name="a", leader="a")}
        diagnosis = Diagnosis(name="b", address=OWN, listen=listen, links=links, answers=answers)
        return diagnosis.finding()

    cause, remedy = finding("localhost:2380")
    assert "listens only on localhost:2380" in cause and "--listen-peer-urls" in remedy
    for listen in OWN, "0.0.0.0:7001":
        assert "firewall" in finding(listen).remedy


def test_each_fault_beside_a_running_peer_has_a_short_message_with_its_address():
    cases = itertools.product(LINKS, [OWN, "10.0.0.9:7001"], ["", "a"], ["joins", "moved", ""])
    for (link, listed, leader, state), is_learner in itertools.product(cases, [False, True]):
        answer = Description((Member("b", listed, is_learner),), {}, name="a", leader=leader)
        diagnosis = Diagnosis(
            name="b",
            address=OWN,
            listen=OWN,
            links={"a": link},
            answers={PEER: answer},
            is_joining=state == "joins",
            has_moved=state == "moved",
        )
        cause, remedy = diagnosis.finding()
        assert "--" not in attrs.evolve(diagnosis, has_flags=False).finding().remedy
        assert "Wait" not in remedy or is_learner or state == "moved", "no move is requested"
        assert (PEER if link.failure else listed) in cause
        assert len(f"{NOT_JOINED} {cause} {remedy}".split()) <= WORDS_MAX


def test_a_member_that_nobody_reaches_names_the_addresses_that_it_listens_on(monkeypatch):
    def finding(bound, link, listen="b.test:7001"):
        answers = {PEER: Description((), {}, name="a", leader="a")} if link.is_connected else {}
        settings = {"name": "b", "address": "b.test:7001", "listen": listen, "bound_hosts": [bound]}
        found = Diagnosis(**settings, links={"a": link}, answers=answers).finding()
        assert found is None or len(" ".join(found).split()) <= WORDS_MAX
        return found

    names = {"b.test": ["127.0.1.1"]}
    monkeypatch.setattr(
        "consensus.hosting.start.diagnosis.known_addresses", lambda host: names.get(host, [host])
    )
    silent = LinkState(PEER, failure="X")  # its host has the same line in /etc/hosts
    for link in LINKS[0], silent:
        names["b.test"] = ["127.0.1.1"]
        assert "listens only on 127.0.1.1" in finding("127.0.1.1", link).cause
        names["b.test"] = ["10.0.9.2"]
        assert "10.0.0.2, but b.test now resolves to 10.0.9.2" in finding("10.0.0.2", link).cause
    assert "port 7001 of 10.0.9.2" in finding("10.0.9.2", LINKS[0]).cause
    assert "port 81 of all addresses" in finding("::", LINKS[0], "0.0.0.0:81").cause
    assert finding("10.0.9.2", silent) is None
    names["b.test"] = ["127.0.1.1"]
    assert finding("127.0.1.1", LinkState("127.0.0.1:7002", failure="X")) is None, "one host"
