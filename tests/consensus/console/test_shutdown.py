"""``raftyard dev`` closes its connections before its event loop ends."""

import asyncio

import pytest

from consensus.console.development import DevelopmentGroup


async def test_following_the_source_ends_only_after_its_client_is_closed():
    before = asyncio.all_tasks()
    with DevelopmentGroup("shop:Shop", print) as group:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await group.follow_source()
        assert asyncio.all_tasks() == before
