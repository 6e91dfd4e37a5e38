"""The shop of the two guides is tested, called, changed, rolled back and repaired as written.

``tests/deploy`` follows the procedures that need three hosts.
"""

import contextlib
import json
import re
import shutil

import pytest

from tests.deploy.hosts import ROOT, SECRET, Hosts, start_unit
from tests.examples.reader import Reader, blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

WRITING = (ROOT / "docs/library/WRITING.md").read_text()
FILES = dict(re.findall(r"(?s)as `(\w+\.py)`[^\n]*\n\n```python\n(.*?)```", WRITING))
SHOP = FILES["shop.py"]
NEW_COMMAND = """
    @command
    def annotate(self) -> None:
        for order in self.orders.values():
            order.note = "urgent"
            self.notes += 1
"""


@pytest.fixture
def reader(tmp_path):
    for name, program in FILES.items():
        (tmp_path / name).write_text(program)
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


class Host(Hosts):
    """The shipped unit as the only member, with the reader's ``shop.py``."""

    def __init__(self, directory, reader):
        super().__init__(directory)
        self.reader = reader
        self.data = directory / "host-a/shop/data"
        endpoint = self.address("host-a", 8001)
        reader.run(f"export RAFTYARD_ENDPOINTS={endpoint} RAFTYARD_SECRET='{SECRET}'")

    def serve(self, start="--no-bootstrap"):
        settings = {"MACHINE": "shop:Shop", "MEMBERS": "a=http://host-a:7001", "START": start}
        start_unit(self, "host-a", PYTHONPATH=str(self.directory), **settings)
        self.wait_for("/health", "host-a")

    def deploy(self, program):
        (self.directory / "shop.py").write_text(program)
        self.stop("host-a")
        self.serve()

    def restock(self, count):
        line = json.dumps({"item": "tea", "count": count})
        self.reader.run(f"raftyard call restock line='{line}' --timeout 60")

    def query(self, call):
        return json.loads(self.reader.run(f"raftyard query {call} --timeout 60"))


@pytest.fixture
def host(tmp_path, reader):
    with Host(tmp_path, reader) as host:
        host.serve(start="")
        yield host


def with_additions_and_a_bug():
    program = SHOP.replace("+ line.count", "+ 100 * line.count")
    program = program.replace("    paid: bool", "    note: str = ''\n    paid: bool")
    program = program.replace("self.stock: ", "self.notes = 0\n        self.stock: ")
    return program + NEW_COMMAND


def with_the_migration():
    (diff,) = blocks("WRITING", language="diff")
    before = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("+"))
    after = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("-"))
    return "from consensus import migration\n" + SHOP.replace(before, after)


def test_the_tests_pass(reader):
    reader.run("export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS=consensus.pytest_plugin")
    assert "2 passed" in reader.run("pytest -q")


@pytest.mark.drill("PRODUCTION.md#roll-back")
def test_an_order_survives_releases_and_rollbacks(reader, host):
    reader.follow("PRODUCTION", "Connect the application")
    reader.run("RAFTYARD_SECRET=$(cat web.secret)")
    output = reader.follow("WRITING", "Call it from a web application")
    assert re.search(r'("[\w-]{36}")\n\1\n8\n', output), output
    reader.run(f"wait; RAFTYARD_SECRET='{SECRET}'")

    host.deploy(with_additions_and_a_bug())
    reader.run("raftyard call annotate --timeout 60")
    host.restock(1)
    host.deploy(SHOP)
    host.restock(1)

    host.deploy(with_the_migration() + NEW_COMMAND)
    host.deploy(with_the_migration())  # a rollback that keeps the version and the migration
    host.restock(1)
    assert host.query("orders_of customer=ada")[0]["has_delivery"]
    # Earlier manuals advised this rollback, so it must keep working.
    host.deploy(SHOP.replace("(MethodMachine", "(MethodMachine, version=3, oldest_version=2"))
    host.restock(1)
    assert len(host.query("orders_of customer=ada")) == 1
    assert host.query("available item=tea") == 111


@pytest.mark.drill("DEPLOYMENTS.md#rollback")
def test_a_rollback_follows_a_migration_with_a_dropped_field(reader, host):
    def place():
        reader.run("raftyard call place customer=ada lines='[]' --timeout 60")

    def check(program):
        (host.directory / "shop.py").write_text(program)
        return reader.run("raftyard check shop:Shop --against $RAFTYARD_ENDPOINTS 2>&1 || true")

    place()
    changed = with_the_migration().replace("    placed: datetime\n", "")
    changed = changed.replace(", placed=context.now()", "") + "    __dropped__ = ['Order.placed']\n"
    assert "no default for Order.placed" in check(changed)
    host.deploy(changed)
    place()
    assert "keep its version and migrations" in check(SHOP)
    former = with_the_migration().replace("version=2", "version=3")
    assert "give it a default" in check(former)
    host.deploy(former.replace("placed: datetime", "placed: datetime | None = None"))
    orders = host.query("orders_of customer=ada")
    assert sorted(order["placed"] is None for order in orders) == [False, True]


@pytest.mark.drill("FAILURES.md#repair-wrong-data")
@pytest.mark.parametrize(("option", "stock"), [("--skip", 3), ("--rerun-from", 103)])
def test_a_repair_keeps_later_commands(reader, host, tmp_path, option, stock):
    host.restock(470113)
    host.restock(3)
    host.stop("host-a")
    if option == "--rerun-from":
        (tmp_path / "shop.py").write_text(SHOP.replace("+ line.count", "+ min(line.count, 100)"))

    choose, find, extract = blocks("FAILURES", "Repair wrong data")
    choose = choose.replace("/var/lib/raftyard/shop/data", str(host.data))
    assert "states from index 0 to" in reader.run(choose)
    index = reader.run(find).split()[0]
    reader.run(extract.replace("--skip 42", f"{option} {index}"))
    shutil.rmtree(host.data)
    host.serve(start=f"--restore {tmp_path}/shop.backup")
    assert host.query("available item=tea") == stock
