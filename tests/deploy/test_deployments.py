"""Real processes under load go through deployments with ``raftyard switch`` and its script.

``python -m tests.deploy.test_deployments`` runs a longer series.
"""

import contextlib
import tempfile
import time
from pathlib import Path

import pytest

from tests.deploy.releases import KILLS_MEMBERS, PASSES, RAISES, RAISES_ON_MEMBERS, Load, Releases
from tests.deploy.systemd import Units

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ALLOW_DOWN = ("--allow-down", "--timeout=5")
OTHER_LABEL = "'wheel' if IS_MEMBER else 'checkout'"
DOES_NOT_START = "if IS_MEMBER: sys.exit(1)"


class Site(contextlib.ExitStack):
    """A group under load. Its first release has the price 1."""

    def __init__(self, directory):
        super().__init__()
        self.release = Releases(directory)
        self.units = self.enter_context(Units(directory))
        self.load = None

    def install(self):
        first = self.release(1)
        self.deploy(first, 0, "no group answers", *ALLOW_DOWN)
        self.load = self.enter_context(Load(self.units.endpoints))
        assert self.load.price() == 1
        return first

    def deploy(self, release, code, text, *options, price=None, command=None):
        """Check the outcome of a deployment, and with ``price`` which program takes commands."""
        began_s = time.monotonic()
        actual_code, output = self.units.deploy(release, *options, command=command)
        print(f"{output}=== exit code {actual_code} after {time.monotonic() - began_s:.0f} s")
        assert (actual_code, text in output) == (code, True), output
        if price is not None:
            assert self.load.price() == price
        return output


@pytest.mark.drill("DEPLOYMENTS.md#exit-codes")
@pytest.mark.drill("refusal: no group answers")
def test_the_remedy_for_each_exit_code_works(tmp_path):
    with Site(tmp_path) as site:
        site.deploy(site.release(1), 1, "add --allow-down", "--timeout=0.1")
        first = site.install()
        output = site.deploy(site.release(2, RAISES_ON_MEMBERS), 4, "deploy that program", price=1)
        assert ("the trial has failed" in output, "--abort" in output) == (True, False), output
        site.deploy(first, 0, "needs no switch", price=1)
        second = site.release(2, PASSES, changes=[("auto_switch=False", "auto_switch=True")])
        with site.units.down("host-c"):
            site.deploy(site.release(2, RAISES_ON_MEMBERS), 3, "Deploy the previous")
            site.deploy(first, 5, "was aborted", price=1)
            site.deploy(second, 5, "repeat the deployment", price=2)
        site.deploy(second, 0, "needs no switch", price=2)
        site.load.verify(migrated=[2])


def good_releases(site):
    first = site.install()
    site.deploy(site.release(2), 0, "commands wait", price=2)
    site.deploy(site.release(2), 0, "needs no switch", price=2)
    site.deploy(first, 0, "commands wait", price=1)
    site.units.start_delay_s = 7.5
    site.deploy(site.release(3), 0, "commands wait", price=3)
    site.units.start_delay_s = 0
    assert site.load.longest_wait_s >= 15
    migrating = site.release(4, PASSES)
    site.deploy(migrating, 0, "commands wait", f"--endpoints={site.units.endpoints[0]}", price=4)
    site.deploy(first, 1, "version", price=4)
    return migrating


def bad_releases(site, good):
    site.deploy(site.release(5, PASSES, RAISES), 1, "ValueError", price=4)
    site.deploy(site.release(5, PASSES, label=OTHER_LABEL), 4, "'wheel' instead", price=4)
    site.deploy(good, 0, "needs no switch", price=4)
    for bad in (
        site.release(5, PASSES, RAISES_ON_MEMBERS),
        site.release(5, PASSES, KILLS_MEMBERS),
        site.release(5, PASSES, at_import=DOES_NOT_START),
    ):
        site.deploy(bad, 4, "deploy that program", price=4)
        site.deploy(good, 0, "needs no switch", price=4)


def releases_without_a_host(site, good):
    with site.units.down("host-b"):
        site.deploy(site.release(5, PASSES, at_import=DOES_NOT_START), 3, "--allow-down")
        site.deploy(good, 5, "was aborted", *ALLOW_DOWN, price=4)
        site.deploy(site.release(5, PASSES, RAISES_ON_MEMBERS), 3, "or a corrected program")
        corrected = site.release(5, PASSES, PASSES)
        site.deploy(corrected, 5, "repeat the deployment", price=5)
    site.deploy(corrected, 0, "needs no switch", price=5)
    site.deploy(site.release(6, PASSES, PASSES), 0, "commands wait", price=6)


def main():
    with tempfile.TemporaryDirectory() as directory, Site(Path(directory)) as site:
        good = good_releases(site)
        bad_releases(site, good)
        releases_without_a_host(site, good)
        *_, expired_leases = site.load.shop.read()
        site.load.verify(migrated=[2, 3])
        print(f"each member has all {len(site.load.acknowledged)} acknowledged sales")
        print(f"{expired_leases} leases expired; a call waited {site.load.longest_wait_s:.0f} s")
        assert not expired_leases


if __name__ == "__main__":
    main()
