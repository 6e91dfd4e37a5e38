"""The check searches a whole installed program, which stays the same program across the upgrade."""

import os
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.upgrade.releases import ROOT

pytestmark = pytest.mark.slow

MODULES = {
    "shop": """
from consensus import MethodMachine, command, source_label
import fees, library, prices

class Shop(MethodMachine, label=LABEL):
    def __init__(self):
        self.billed = 0

    @command
    @fees.with_fee
    def buy(self) -> int:
        from taxes import tax
        self.billed += prices.price() + tax() + library.zero()
        return self.billed

    def report(self):
        import web
""",
    "prices": "def price():\n    return 10",
    "fees": """
import functools

def with_fee(method):
    @functools.wraps(method)
    def charge(self):
        self.billed += 100
        return method(self)
    return charge
""",
    "taxes": "def tax():\n    import rates\n    return rates.RATE",
    "rates": "RATE = 1",
    "web": "raise SystemExit",
}
BUY_TWICE = """
import sys, shop
from consensus import Replica
replica = Replica("a", {"a": sys.argv[1]}, sys.argv[2])
machine = replica.replicate(shop.Shop())
with replica:
    machine.buy()
    print("billed", machine.buy())
"""


def run(directory, *arguments, tree=ROOT, label="'v1'", change=("", "")):
    """Write the files that pip would install, and run Python with a release of Raftyard."""
    site = directory / "site-packages"
    for name, modules in ("shop", MODULES), ("library", {"library": "def zero():\n    return 0"}):
        (info := site / f"{name}-1.dist-info").mkdir(parents=True, exist_ok=True)
        (info / "RECORD").write_text("".join(f"{module}.py,,\n" for module in modules))
        for module, text in modules.items():
            (site / f"{module}.py").write_text(text.replace("LABEL", label).replace(*change) + "\n")
    done = subprocess.run(
        [sys.executable, "-B", *map(str, arguments)],
        cwd=tree,
        env=os.environ | {"PYTHONPATH": str(site)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def buy(directory, **options):
    address = directory / "address"
    if not address.exists():
        address.write_text(free_addresses(1)[0])
    return run(directory, "-c", BUY_TWICE, address.read_text(), directory / "data", **options)


def raftyard(directory, *arguments, **options):
    return run(directory, "-m", "consensus.cli", *arguments, **options)


def check(directory, **options):
    return raftyard(directory, "check", "shop:Shop", "--against", directory / "data", **options)


def test_the_check_finds_each_module_of_the_commands(tmp_path):
    buy(tmp_path)
    output = check(tmp_path, label="source_label(__name__)")
    assert "commands use fees, prices, rates, taxes, whose changes" in output
    assert "a change in price" in check(tmp_path, change=("return 10", "return 12"))
    assert "a change in with_fee" in check(tmp_path, change=("+= 100", "+= 200"))


def test_a_repair_runs_the_commands_of_both_releases(tmp_path, previous):
    buy(tmp_path, tree=previous.tree)
    assert "no obstacle found for a restart under the same label" in check(tmp_path)
    assert "billed 444" in buy(tmp_path)
    data = "--data-dir", tmp_path / "data"
    first = raftyard(tmp_path, "log", *data, "--command=buy").split()[0]
    repair = "--machine=shop:Shop", f"--skip={first}", tmp_path / "repaired"
    assert "another program" not in raftyard(tmp_path, "backup", "extract", *data, *repair)
    assert (tmp_path / "repaired").exists()
