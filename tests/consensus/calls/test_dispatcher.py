"""The attempts of a command."""

import asyncio
from types import SimpleNamespace

import pytest

from consensus import Applied, NotLeader, OutcomeUnknown, QueueFull, proxy
from consensus.calls.dispatcher import Dispatcher
from consensus.calls.links import Link
from consensus.client.endpoints import ClientConfig, Endpoints
from consensus.runtime.concurrency.portal import Portal
from tests.consensus.calls.ledger import Ledger


async def test_the_error_of_a_later_attempt_names_the_timeout_of_the_call():
    errors = [NotLeader(None), OutcomeUnknown("not applied here within 0.01 s")]

    class Failing(Rejecting):
        async def propose_batch(self, commands, timeout_s, **_):
            return [errors.pop(0)]

    dispatcher = Dispatcher(Failing(), Portal(asyncio.get_running_loop()))
    caller = SimpleNamespace(_get_dispatcher=lambda: dispatcher)
    with pytest.raises(OutcomeUnknown, match=r"within 0\.01 s .* the timeout is 60 s"):
        await proxy(caller, Ledger, timeout_s=60).book.aio("a")


class Rejecting(Link):
    """Rejects every command while ``is_full``. It counts how often a client would leave it."""

    def __init__(self):
        self.is_full, self.attempts, self.logged, self.moves = True, 0, [], 0
        self.may_leave_overloaded = Endpoints(ClientConfig(["a"], None, "")).may_leave_overloaded

    async def propose_batch(self, commands, timeout_s, **_):
        self.attempts += 1
        if self.is_full:
            return [QueueFull("full")] * len(commands)
        self.logged += commands
        return [Applied(1, 1, None)] * len(commands)

    async def query(self, request, consistency, timeout_s):
        raise AssertionError("no query is sent")

    def failed(self, link):
        self.moves += 1


async def test_retries_keep_their_order_and_leave_an_overloaded_member_once():
    link = Rejecting()
    dispatcher, calls = Dispatcher(link, Portal(asyncio.get_running_loop())), []
    for number in range(60):
        calls.append(asyncio.create_task(dispatcher.propose(b"%d" % number, 60)))
        await asyncio.sleep(0.003 * (number % 3))
        link.is_full = number < 40
    await asyncio.gather(*calls)
    assert link.attempts > 60
    assert link.logged == [b"%d" % number for number in range(60)]
    assert link.moves == 1


async def test_a_rejected_retry_does_not_hide_an_attempt_that_may_have_been_applied():
    class Deduplicating(Rejecting):
        async def deduplication_clock_ms(self, timeout_s):
            return 0

        async def propose_batch(self, commands, timeout_s, **options):
            outcomes = await super().propose_batch(commands, timeout_s, **options)
            return [OutcomeUnknown("lost")] if self.attempts == 1 else outcomes

    dispatcher = Dispatcher(Deduplicating(), Portal(asyncio.get_running_loop()))
    ledger = proxy(SimpleNamespace(_get_dispatcher=lambda: dispatcher), Ledger, timeout_s=0.2)
    with pytest.raises(OutcomeUnknown, match="lost"):
        await ledger.book.aio("a")
