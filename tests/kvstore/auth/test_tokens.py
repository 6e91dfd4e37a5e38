"""Simple tokens, with a manual clock."""

from __future__ import annotations

import pytest

from kvstore.auth import tokens
from kvstore.auth.tokens import SimpleTokens, command_index_of, new_secret
from tests.kvstore.auth.clock import Clock


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def known(clock: Clock) -> SimpleTokens:
    """Return tokens of ann and bob with a TTL of ten seconds."""
    found = SimpleTokens(10, clock)
    found.add("a.1", "ann", 5)
    found.add("b.2", "bob", 6)
    return found


def test_token_expires_after_its_last_use(known: SimpleTokens, clock: Clock) -> None:
    for _ in range(3):
        clock.now_s += 9.9
        assert known.find("a.1") == ("ann", 5)
    assert known.find("b.2") is None
    clock.now_s += 10
    assert known.find("a.1") is None
    assert len(known) == 0


def test_pinned_token_does_not_expire(known: SimpleTokens, clock: Clock) -> None:
    with known.pinned("a.1"), known.pinned("a.1"), known.pinned("unknown"):
        for _ in range(3):
            clock.now_s += 100
            assert known.find("b.2") is None
        assert len(known) == 1
    clock.now_s += 9.9
    assert known.find("a.1") == ("ann", 5), "the TTL starts when the call ends"
    clock.now_s += 10
    assert known.find("a.1") is None


def test_expired_token_cannot_be_pinned(known: SimpleTokens, clock: Clock) -> None:
    clock.now_s += 10
    with known.pinned("a.1"):
        assert known.find("a.1") is None


def test_cleared_token_stays_invalid_while_pinned(known: SimpleTokens) -> None:
    with known.pinned("a.1"):
        known.clear()
        assert known.find("a.1") is None
    assert known.find("a.1") is None


def test_least_recently_used_token_is_removed(
    known: SimpleTokens, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tokens, "TOKENS_MAX", 2)
    known.find("a.1")
    known.add("c.3", "cas", 7)
    assert [known.find(token) is None for token in ("a.1", "b.2", "c.3")] == [False, True, False]


def test_new_secret_and_command_index() -> None:
    secrets = {new_secret() for _ in range(100)}
    assert len(secrets) == 100
    assert all(len(each) == 16 and each.isascii() and each.isalpha() for each in secrets)
    assert command_index_of("abc.77") == 77
    for wrong in ("", "abc", ".7", "abc.", "abc.x", "abc.-1", "abc.7.8", "abc.²", "a." + "9" * 99):
        assert command_index_of(wrong) is None
