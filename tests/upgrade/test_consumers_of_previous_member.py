"""A consumer of this release, with a member of release 0.3.0."""

import itertools
import subprocess
import sys

import pytest
from click.testing import CliRunner

from consensus import MethodMachine, SyncClient, proxy
from consensus.cli.app import main
from consensus.errors import FeatureUnavailable
from consensus.launcher.ports import free_addresses
from statemachines import move_subscription, subscribe
from tests.upgrade.releases import FOURTH_COMMIT, released

MEMBER = """
import sys
from consensus import MethodMachine, Replica, command, context

class Shop(MethodMachine):
    @command
    def sell(self, number: int):
        context.emit(str(number))
        context.emit(number)

directory, address, client_address = sys.argv[1:]
replica = Replica("a", {"a": address}, directory, client_address=client_address)
shop = replica.replicate(Shop())
with replica:
    shop.sell(1)
    shop.sell(2)
    print("ready", flush=True)
    sys.stdin.read()
"""


class Shop(MethodMachine):
    pass


@pytest.mark.slow
def test_it_gets_its_events_and_is_told_what_needs_an_upgrade(tmp_path):
    address, client_address = free_addresses(2)
    command = [sys.executable, "-c", MEMBER, tmp_path / "a", address, client_address]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=released(FOURTH_COMMIT).tree, **pipes) as member:
        try:
            assert "ready\n" in member.stdout
            with SyncClient(client_address) as client:
                shop = proxy(client, Shop)
                events = itertools.islice(subscribe(shop, int, name="billing"), 2)
                assert [each.value for each in events] == [1, 2]
                with pytest.raises(FeatureUnavailable, match="once all members run"):
                    move_subscription(shop, "billing", after="oldest")
                with pytest.raises(FeatureUnavailable, match="once all members run"):
                    list(subscribe(shop, name="mailer", start="now", idle_s=30))
            listed = CliRunner().invoke(main, ["consumers", "--endpoints", client_address])
            assert listed.stdout.splitlines()[1].split()[:2] == ["billing", "Shop"]
        finally:
            member.kill()
