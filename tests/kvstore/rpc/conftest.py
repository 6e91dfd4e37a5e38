"""A member with an HTTP client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest

from tests.kvstore.rpc.member import Member, running_member


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[Member]:
    async with (
        running_member(tmp_path) as (server, address),
        httpx.AsyncClient(base_url=f"http://{address}", timeout=10, verify=False) as client,
    ):
        yield server, client
