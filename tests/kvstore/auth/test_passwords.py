"""Hashing and comparing passwords."""

from __future__ import annotations

import asyncio
import threading
import time

import bcrypt
import pytest

from kvstore.auth import passwords
from kvstore.auth.passwords import PASSWORD_TOO_LONG, Passwords
from kvstore.errors import TOO_MANY_REQUESTS, EtcdError


async def test_hashing_does_not_block_the_event_loop() -> None:
    found = Passwords(11)
    hashing = asyncio.create_task(found.hash("secret", "a"))
    turns, longest_s, before = 0, 0.0, time.thread_time()
    while not hashing.done():
        await asyncio.sleep(0)
        now = time.thread_time()
        turns, longest_s, before = turns + 1, max(longest_s, now - before), now
    hashed = await hashing
    assert hashed.startswith(b"$2a$11$") and bcrypt.checkpw(b"secret", hashed)
    assert turns > 100
    assert longest_s < 0.01, "CPU time of this thread in one iteration"
    found.close()


async def test_no_password_matches_an_empty_hash() -> None:
    found = Passwords(4)
    hashed = await found.hash("x" * 72, "a")
    assert await found.match("x" * 72, hashed, "a")
    assert await found.match("x" * 73, hashed, "a"), "etcd 3.4 has set such passwords"
    assert not await found.match("x" * 71, hashed, "a")
    assert not await found.match("", hashed, "a")
    assert not await found.match("", b"", "a")
    assert await found.match("", await found.hash("", "a"), "a")
    with pytest.raises(EtcdError) as error:
        await found.hash("x" * 73, "a")
    assert error.value.status == PASSWORD_TOO_LONG
    found.close()


@pytest.mark.slow
async def test_unknown_user_takes_as_long_as_a_known_one() -> None:
    found = Passwords(4)
    dear = await Passwords(11).hash("secret", "a")
    await found.match("", b"", "a", reference_hash=dear)  # creates the dummy hash
    times_s = []
    for hashed in (dear, b""):
        began = time.process_time()
        assert not await found.match("wrong", hashed, "a", reference_hash=dear)
        times_s.append(time.process_time() - began)
    assert max(times_s) < 8 * min(times_s), "a hash with the cost 4 takes a hundredth of the time"
    found.close()


async def test_too_many_waiting_passwords_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(passwords, "WAITING_MAX", 1)
    found = Passwords(4)
    queued = threading.Event()
    monkeypatch.setattr(passwords, "_hash", lambda *_: queued.wait(60))
    calls = asyncio.gather(*(found.hash("a", "a") for _ in range(3)), return_exceptions=True)
    await asyncio.sleep(0)  # No hash may end before all three calls have begun.
    queued.set()
    done = await calls
    refused = [each for each in done if isinstance(each, EtcdError)]
    assert [each.status for each in refused] == [TOO_MANY_REQUESTS]
    found.close()
