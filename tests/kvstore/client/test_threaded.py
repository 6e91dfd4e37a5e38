"""The channel of forked processes."""

import asyncio
import threading
import time

import grpc._channel
import pytest

from consensus.launcher.ports import free_addresses
from kvstore.client.threaded import ThreadedChannel
from tests.waiting import wait_until


@pytest.mark.parametrize("is_repeated", [False, True])
async def test_closing_causes_no_error_in_the_thread_that_polls_the_state(monkeypatch, is_repeated):
    poll, errors, ended = grpc._channel._poll_connectivity, [], threading.Event()

    def poll_late(*arguments):
        time.sleep(0.05)  # as on a busy host
        try:
            poll(*arguments)
        except ValueError as error:
            errors.append(error)
        ended.set()

    monkeypatch.setattr(grpc._channel, "_poll_connectivity", poll_late)
    (address,) = free_addresses(1)
    channel = ThreadedChannel(address, (), None)
    if is_repeated:  # as when a client closes just after a failed dial
        closing = asyncio.create_task(channel.close())
        await asyncio.sleep(0)
        closing.cancel()
    await channel.close()
    await wait_until(ended.is_set, 30, "the end of the thread")
    assert errors == []
