"""The installed shop gets good and bad releases by rolling restarts, while clients use it.

One story runs with the commands that the manual has for systemd, and with those for Kubernetes. The
operator does only what the manual and the members say.
"""

import contextlib
import re

import pytest

from consensus import ConsensusError, with_options
from tests.deploy.bad_releases import KEEPS_CHANGES
from tests.deploy.cluster import PAGE, Cluster, block
from tests.deploy.releases import PASSES, RAISES_ON_MEMBERS, WITH_LOCKS, LoadWithLocks, Releases
from tests.deploy.systemd import Units
from tests.deploy.waiting import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

HALTS_ON_ERROR = "Shop(MethodMachine,", "Shop(MethodMachine, halt_on_error=True,"
MISSPELLS_AUDIT = "audit(self):\n        return len(self.orders)", "audit(self): len(self.oders)"


class Site(contextlib.ExitStack):
    """Three members under load. A subclass has the operator's commands.

    Attributes:
        journal: the file with the output of all members.
    """

    def __init__(self, directory):
        super().__init__()
        self.journal = directory / "journal"
        self.output = self.enter_context(self.journal.open("a"))
        self.callback(lambda: print(self.journal.read_text()))

    def wait_for_line(self, pattern):
        """Return the first match in the output of the members."""
        return wait_for(lambda: re.search(pattern, self.journal.read_text()))


class SystemdSite(Site):
    def __init__(self, directory):
        super().__init__(directory)
        self.release = Releases(directory, auto_switch=True)
        self.units = self.enter_context(Units(directory, WITH_LOCKS))
        self.units.stdout = self.units.stderr = self.output

    def install(self):
        self.deploy(first := self.release(1))
        self.load = self.enter_context(LoadWithLocks(self.units.endpoints))
        return first

    def deploy(self, release, *options):
        code, output = self.units.restart_with(release, *options)
        assert code == 0, (output, self.units.statuses)

    def deploy_fix(self, release):
        self.deploy(release, "--fix")

    def deploy_until_failure(self, release):
        """Return the reason that the operator sees."""
        assert self.units.restart_with(release)[0] != 0
        # The unit starts the member again and again, so the status has the reason at times.
        return wait_for(lambda: re.search("was not deployed.*", self.units.statuses["host-a"]))[0]

    def members_with(self, release):
        return sum(self.units.release_of(host) == release for host in self.units.names)


class KubernetesSite(Site):
    def __init__(self, directory):
        super().__init__(directory)
        self.cluster = self.enter_context(Cluster(directory, auto_switch=True))
        self.cluster.edit("statefulset.yaml", "minReadySeconds: .*", "minReadySeconds: 0")
        self.cluster.output = self.output
        self.release = self.cluster.release
        self.members_with = self.cluster.pods_with

    def install(self):
        first = self.cluster.install()
        self.load = self.cluster.load
        return first

    @contextlib.contextmanager
    def _updating(self, release):
        self.cluster.set_image(release)
        with self.cluster.start(block("Deploy a release")) as update:
            try:
                yield update
            finally:
                update.terminate()

    def deploy(self, release):
        with self._updating(release) as update:
            assert update.wait() == 0

    def deploy_until_failure(self, release):
        """Return the reason that the operator sees."""
        with self._updating(release) as update:
            reason = self.wait_for_line("will not be deployed.*")[0]
            assert not self.cluster.run(
                "kubectl wait pod/machine-2 --for=condition=Ready --timeout=5s"
            )
            assert update.poll() is None
        return reason

    def deploy_fix(self, release):
        with self._updating(release) as update:
            wait_for(lambda: self.members_with(release))
            assert self.cluster.run(re.search(r"Continue it with `(.*?)`", PAGE)[1])
            assert update.wait() == 0


def deploy_releases(site):
    """The price of a sale shows which release has applied it."""

    def assert_runs(release, price):
        assert (site.members_with(release), site.load.price()) == (3, price)

    first = site.install()
    assert_runs(first, price=1)

    site.deploy(second := site.release(2))
    assert_runs(second, price=2)

    switch_index = site.load.client.report().switch_index
    failing = site.release(3, RAISES_ON_MEMBERS)
    assert "ValueError" in site.deploy_until_failure(failing)
    assert (site.members_with(failing), site.load.price()) == (1, 2)
    assert site.load.client.report().switch_index == switch_index  # so no command has waited

    site.deploy(first)
    assert_runs(first, price=1)

    site.deploy(halting := site.release(4, PASSES, changes=[HALTS_ON_ERROR, MISSPELLS_AUDIT]))
    assert_runs(halting, price=4)
    with contextlib.suppress(ConsensusError):
        with_options(site.load.shop, timeout_s=5).audit()
    label = site.wait_for_line(r'(?s)the state machine failed at index.*?label=\\?"(\w+)')[1]
    site.deploy_fix(fix := site.release(4, PASSES, label=repr(label), changes=[HALTS_ON_ERROR]))
    assert_runs(fix, price=4)


def fix_a_state_that_cannot_be_saved(site):
    """The bad release has ``source_label`` again, so it follows the last fix by a switch."""
    stores = (
        "self.restock(line)\n        self.pay(",
        "self.share = 1j; self.restock(line); self.pay(",
    )
    registers = "PAYMENT_S = ", "consensus.register_type(complex, str, complex)\nPAYMENT_S = "
    bad = site.release(5, PASSES, changes=[stores, KEEPS_CHANGES])
    for host in site.units.names[:2]:
        assert site.units.restart_only(host, bad) == 0

    def advised_label():
        report = site.load.client.report()
        remedies = [each.remedy for each in report.problems if each.code == "state-unstorable"]
        return re.search(r'label=("\w+")', "".join(remedies))

    label = wait_for(advised_label)[1]
    changes = [stores, KEEPS_CHANGES, registers]
    site.deploy_fix(
        site.release(5, PASSES, label=label, at_import="import consensus", changes=changes)
    )
    assert site.load.price() == 5


def refuse_manifest(cluster):
    """Kubernetes cannot change the size in the template of a volume claim."""
    switch_index = cluster.load.client.report().switch_index
    cluster.edit("statefulset.yaml", "storage: 10Gi", "storage: 20Gi")
    assert not cluster.deploy(cluster.release(9, PASSES))
    assert cluster.load.client.report().switch_index == switch_index
    cluster.edit("statefulset.yaml", "storage: 20Gi", "storage: 10Gi")


def add_volume_for_backups(cluster):
    cluster.edit("kustomization.yaml", "# patches", "patches")
    assert cluster.run(block("Add a volume for backups"))
    assert sum("/mnt/backups" in str(member) for member in cluster.pods.containers()) == 3
    wait_for(lambda: list(cluster.directory.glob("backups/*.backup")))


@pytest.mark.drill("PRODUCTION.md#deploy-a-release", "PRODUCTION.md#when-a-release-fails")
@pytest.mark.drill(
    "PRODUCTION.md#roll-back", "PRODUCTION.md#fix-a-release-that-cannot-be-rolled-back"
)
def test_with_systemd(tmp_path):
    with SystemdSite(tmp_path) as site:
        deploy_releases(site)
        fix_a_state_that_cannot_be_saved(site)
        site.load.verify(migrated=[2])


@pytest.mark.drill("KUBERNETES.md#deploy-a-release", "KUBERNETES.md#deploy-with-jobs")
@pytest.mark.drill("KUBERNETES.md#add-a-volume-for-backups")
def test_with_kubernetes(tmp_path):
    """The other procedures follow on the same control plane, whose start takes long."""
    with KubernetesSite(tmp_path) as site:
        deploy_releases(site)
        add_volume_for_backups(site.cluster)
        site.cluster.enable_jobs()
        refuse_manifest(site.cluster)
        assert site.cluster.deploy(site.release(5, PASSES))
        assert site.load.price() == 5
        site.load.verify(migrated=[2])
