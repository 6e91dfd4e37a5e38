"""The flags of ``raftyard serve`` that set the limits of a member."""

import pytest

from consensus import CommandTooLarge, ConsensusError, SyncClient, proxy
from consensus.client.wire import REQUEST_BYTES_MAX
from consensus.engine import COMMAND_BYTES_MAX
from consensus.launcher.ports import free_addresses
from tests.consensus.served import Notes, Served
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 120


def test_low_limits_take_effect(tmp_path):
    flags = "--max-learners=1", "--max-command-bytes=20000", "--max-log-bytes=50000"
    with (
        Served(tmp_path, *flags, size=1) as served,
        SyncClient(served.endpoints, operation_timeout_s=WAIT_S) as client,
    ):
        notes = proxy(client, Notes, timeout_s=WAIT_S)
        with pytest.raises(CommandTooLarge, match="20000"):
            notes.add("x" * 20_000)

        assert not list(tmp_path.rglob("*.snap"))
        for _ in range(10):
            notes.add("x" * 15_000)
        wait_until_sync(lambda: any(tmp_path.rglob("*.snap")), WAIT_S)

        first, second = free_addresses(2)
        client.add_member("b", first, learner=True)
        with pytest.raises(ConsensusError, match="learner"):
            client.add_member("c", second, learner=True)


def test_a_client_can_use_a_raised_limit_for_commands(tmp_path):
    size = max(COMMAND_BYTES_MAX, REQUEST_BYTES_MAX) + 1
    with (
        Served(tmp_path, f"--max-command-bytes={size + 1000}", size=1) as served,
        SyncClient(served.endpoints) as client,
    ):
        assert proxy(client, Notes, timeout_s=WAIT_S).add("x" * size) == 1
