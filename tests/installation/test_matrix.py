"""The matrix of mistakes and corrections. Without ``INSTALLATION_CELLS=all``, a sample runs."""

import os
import random
import shutil

import pytest

from chaos.cluster.namespaces import unavailable_reason
from tests.installation.hosts import PORT, Host, Site
from tests.installation.matrix import CELLS, MISTYPED, run_cell
from tests.interop import unavailable
from tests.upgrade.releases import PRESENT, present_commit, previous_release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("installation")]

FIXED_CELL = "interrupted_join", "reinstall"


def selected_cells():
    if os.environ.get("INSTALLATION_CELLS") == "all":
        return CELLS
    others = [cell for cell in CELLS if cell != FIXED_CELL]
    return [FIXED_CELL, random.Random(present_commit()).choice(others)]


@pytest.fixture(autouse=True)
def namespaces():
    if reason := unavailable_reason():
        unavailable(f"network namespaces: {reason}")


@pytest.mark.drill("not-joined")
@pytest.mark.parametrize(("mistake", "correction"), selected_cells())
def test_a_customer_recovers(tmp_path, mistake, correction):
    named_s = run_cell(tmp_path, mistake, correction)
    print(f"{mistake}: the cause was named {named_s:.1f} s after the server was started")


def test_this_release_and_the_previous_one_join_each_other(tmp_path):
    with Site(tmp_path) as site:
        a, b, c = site.hosts
        a.release, b.release, c.release = previous_release(), PRESENT, previous_release()
        site.install(a)
        b.address, b.options = MISTYPED, {"listen": f"0.0.0.0:{PORT}", "leader_priority": 1}
        b.install()
        site.wait_for_message(b, f"this member at {MISTYPED}")
        assert len(a.get("/admin/members")) == 1
        b.kill()
        b.address = b.real_address
        site.install(b)
        site.wait(lambda: b.get("/admin/leads"), "b leads")
        site.install(c)

        clone = Host(site, "d", 4)  # on which the customer wants to try the upgrade
        c.kill()
        shutil.copytree(c.data, clone.data)
        c.start()
        site.order(c)
        clone.options["address"] = clone.address
        clone.start()
        site.wait_for_message(clone, f"already runs at {c.address}")
        site.verify()
