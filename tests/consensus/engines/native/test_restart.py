"""What a member has when it returns with its own directory, or with an older copy of it."""

from __future__ import annotations

import shutil

import pytest

from tests.consensus.engines.native.groups import NAMES, PATIENCE_S, group
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


async def test_stopped_member_has_its_state_without_a_leader(tmp_path):
    async with group(tmp_path) as members:
        await members.propose(5)
        await members.caught_up()
        applied = members.nodes["ann"].machine.commands
        for name in NAMES:
            await members.stop(name)
        for name in NAMES:
            await members.start(name)
            assert members.nodes[name].machine.commands == applied
            await members.stop(name)


async def test_older_copy_stops_once_and_is_repaired(tmp_path):
    # Only the leader that received the acknowledgements knows of them, so it must stay.
    async with group(tmp_path, election_timeout_ms=2000) as members:
        await members.propose(1)
        name = await members.follower()
        await members.stop(name)
        shutil.copytree(tmp_path / name, tmp_path / "copy")
        await members.start(name)
        await members.propose(5)
        await members.caught_up()
        await members.stop(name)
        shutil.rmtree(tmp_path / name)
        (tmp_path / "copy").rename(tmp_path / name)
        await members.start(name)
        await wait_until(members.nodes[name].is_halted, PATIENCE_S, "it stops")
        assert "older copy" in members.nodes[name].status().halted
        await members.stop(name)
        await members.start(name)
        core = members.engine(name).member.driver.core
        assert core.repairing
        await wait_until(lambda: not core.repairing, PATIENCE_S, "it is repaired")
        await members.caught_up()
