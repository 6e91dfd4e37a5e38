"""The commands of "Run in production" need only what that guide installs."""

import contextlib
import re
import shlex
import sys

import pytest

from tests.deploy.hosts import SECRET, UNIT, Hosts, start_unit
from tests.examples.installs import Environment, copy_checkout
from tests.examples.reader import Reader, blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.new_interpreter]

RESTOCK = """raftyard call restock line='{"item": "tea", "count": 470113}' --timeout 60"""
MIGRATION = """
    from consensus import migration

    @migration(2)
    def double_stock(self) -> None:
        self.stock["tea"] *= 2
"""


def test_a_member_is_founded_repaired_and_migrated_with_the_installed_packages(tmp_path):
    installation = blocks("PRODUCTION", "Install three hosts")[0]
    arguments = re.search("pip install (.*)", installation)[1]
    arguments = arguments.replace("/path/to/your/package", "./examples/shop")
    environment = Environment(prefix := tmp_path / "1")
    environment.install(copy_checkout(tmp_path / "checkout"), *shlex.split(arguments))

    with Hosts(tmp_path) as hosts, contextlib.closing(Reader(tmp_path)) as reader:
        hosts.unit = UNIT.replace(sys.prefix, str(prefix))
        reader.run(f"export PYTHONPATH= PATH={environment.variables['PATH']}")
        reader.run(f"export RAFTYARD_ENDPOINTS={hosts.address('host-a', 8001)}")
        reader.run(f"export RAFTYARD_SECRET='{SECRET}'")

        def serve():
            settings = {"MACHINE": "shop:Shop", "MEMBERS": "a=http://host-a:7001", "START": ""}
            start_unit(hosts, "host-a", PYTHONPATH="", FLAGS="--backup-dir backups", **settings)
            hosts.wait_for("/health/strict", "host-a")

        serve()
        reader.follow("PRODUCTION", "Connect the application")
        reader.run(f"RAFTYARD_SECRET=$(cat web.secret) {RESTOCK}")
        hosts.stop("host-a")

        choose, find, extract = blocks("FAILURES", "Repair wrong data")
        reader.run(choose.replace("/var/lib/raftyard", "host-a"))
        reader.run(extract.replace("42", reader.run(find).split()[0]))

        (shop,) = prefix.glob("lib/*/site-packages/shop.py")
        shop.write_text(
            shop.read_text().replace("(MethodMachine", "(MethodMachine, version=2") + MIGRATION
        )
        serve()
        assert reader.run("raftyard query available item=tea --timeout 60") == f"{2 * 470113}\n"
