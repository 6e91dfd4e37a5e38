"""The installed product follows each step of "Ship it inside your product", under load."""

import contextlib
import itertools
import json
import os
import platform
import re
import shutil
import subprocess
import sys

import httpx
import pytest

from consensus import Replica, __version__
from consensus.problems import Code, remedy_of
from tests.docs.manual import ROOT
from tests.examples.product import GUIDE, PASSWORD, TIMEOUT_S, Load, Server, Versions
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.timeout(800), pytest.mark.xdist_group("product")]

EXAMPLE = ROOT / "examples/product"
SNAPSHOT_ENTRIES = 20
FOUND, JOIN = r"create \S+$", r"--join \S+$"
"""Patterns of the guide's commands."""
FIRST_ORDER, *OTHER_ORDERS = itertools.permutations(range(3))
"""Orders of an upgrade. Server 0 has founded the group, and leads it."""


def test_the_guide_shows_the_files_without_their_headers():
    listings = re.findall(r"(?s)as `(\w+\.\w+)`:\n\n```\w+\n(.*?)```", GUIDE)
    files = [*EXAMPLE.glob("*.py"), EXAMPLE / "pyproject.toml"]
    assert dict(listings) == {path.name: path.read_text().partition("\n\n")[2] for path in files}


@pytest.mark.slow
def test_a_failed_probe_has_the_remedy(tmp_path):
    Replica.create(tmp_path / "data", "127.0.0.1:1")
    program = "import asyncio, shop_server as s; print(asyncio.run(s.health('live')).body.decode())"
    variables = {
        "SHOP_HOME": str(tmp_path),
        "SHOP_SECRET": "the secret of this test",
        "PYTHONPATH": os.pathsep.join(map(str, [EXAMPLE, ROOT / "examples/shop", ROOT])),
    }
    answer = subprocess.check_output([sys.executable, "-c", program], env=os.environ | variables)
    (problem,) = json.loads(answer)
    assert problem.startswith("member-halted: the member does not run")
    assert problem.endswith(remedy_of(Code.MEMBER_HALTED))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("checker", "path_variable"),
    [
        (["mypy", "--strict", "--explicit-package-bases"], "MYPYPATH"),
        (["pyright", "--pythonpath", sys.executable], "PYTHONPATH"),
    ],
    ids=["mypy", "pyright"],
)
def test_the_types_are_correct(checker, path_variable):
    command = [sys.executable, "-m", *checker, *EXAMPLE.glob("*.py")]
    variables = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}
    variables[path_variable] = os.pathsep.join(map(str, [EXAMPLE, ROOT / "examples/shop"]))
    done = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    return Versions(tmp_path_factory.mktemp("product"))


@pytest.fixture
def snapshot_entries():
    return SNAPSHOT_ENTRIES


@pytest.fixture
def servers(tmp_path, snapshot_entries):
    limits = httpx.Limits(max_keepalive_connections=0)
    with contextlib.ExitStack() as running:
        http = running.enter_context(httpx.Client(timeout=90, trust_env=False, limits=limits))
        servers = [Server(tmp_path / name, http, snapshot_entries) for name in "abc"]
        for server in servers:
            running.callback(server.kill)
        yield servers
    for log in (path.read_text() for path in tmp_path.glob("*/server.log")):
        assert "Traceback" not in log or "timeout graceful shutdown exceeded" in log, log
        assert "SIGTERM" not in log, log


@pytest.fixture
def load(versions, servers):
    """Install the first server, and begin to order."""
    install(servers[0], FOUND, versions.first)
    stock = {"item": "tea", "count": 10**9}
    servers[0].request("POST", "/admin/stock", "stock", json=stock).raise_for_status()
    with Load(servers) as load:
        load.start()
        load.wait_for_orders()
        yield load


def install(server, command, version, other=None):
    assert server.admin(command, version, other) is None
    server.start(version)
    server.wait_for("ready")


def restart(server, version):
    server.stop()
    server.start(version)
    server.wait_for("ready")


def refuses_calls(server):
    lines = [{"item": "tea", "count": 1}]
    command = server.request("POST", "/orders/grace", "refused", json=lines)
    query = server.request("GET", "/orders/ada")
    return (command.status_code, query.status_code) == (503, 503) and not server.passes("serving")


def pause_until_the_logs_are_compacted(servers, load):
    """Each server, also the upgraded one, replaces all its snapshots and so the log before them."""
    former = [server.snapshots() for server in servers]

    def are_replaced():
        load.wait_for_orders(SNAPSHOT_ENTRIES)
        present = [server.snapshots() for server in servers]
        return all(new and not new & old for new, old in zip(present, former, strict=True))

    wait_until_sync(are_replaced, TIMEOUT_S)


def upgrade(servers, order, versions, load):
    first, second, third = (servers[index] for index in order)
    assert first.upgrade(versions.first, versions.second) == []
    pause_until_the_logs_are_compacted(servers, load)
    assert refuses_calls(first)
    second.wait_for("serving")
    third.wait_for("serving")
    earlier_orders = third.orders()
    assert "has_delivery" not in earlier_orders[0]

    assert second.upgrade(versions.first, versions.second) == []
    first.wait_for("serving")
    second.wait_for("serving")
    load.wait_for_orders()
    third.wait_for("serving", problem="label-differs")
    assert refuses_calls(third)

    assert third.upgrade(versions.first, versions.second) == []
    third.wait_for("serving")
    load.stop()
    load.verify(*servers)
    deliveries = [order["has_delivery"] for order in third.orders()]
    assert all(deliveries[: len(earlier_orders)]) and not deliveries[-1]
    assert deliveries == sorted(deliveries, reverse=True)
    assert first.request("GET", "/orders/grace").json() == []


def members_of(server):
    members = server.request("GET", "/admin/members").raise_for_status().json()
    return {address: name for name, address in members.items()}


def tolerated_failures(server):
    return server.request("GET", "/admin/tolerated-failures").raise_for_status().json()


def check_diagnosis_without_quorum(server):
    server.wait_for("ready", problem="no-leader")
    answer = server.request("GET", "/admin/diagnosis").raise_for_status()
    found = answer.json()
    python = platform.python_version()
    assert found["versions"] == {"python": python, "raftyard": __version__, "shop": "1"}
    assert found["health"]["problems"][0]["code"] == "no-leader"
    assert len(found["members"]) == 3
    assert found["report"]["next_timers"], "their keys are the IDs of the orders"
    assert not re.search(r"\w{8}(-\w{4}){3}-\w{12}|\b(ada|tea)\b|a secret of", answer.text)
    assert PASSWORD not in answer.text


def reports_of(servers):
    return sum(server.log.read_text().count("tea in stock: ") for server in servers)


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#back-up-and-restore", "PRODUCT.md#upgrade-to-version-2")
def test_the_orders_survive_each_step_of_the_guide(versions, servers, load):
    a, b, c = servers
    assert a.request("POST", "/orders/ada", "1", json=[]).status_code == 409  # a used key
    assert a.request("GET", "/admin/members", headers={"Password": "wrong"}).status_code == 403
    assert "raftyard_applied_index" in a.request("GET", "/metrics").text
    assert a.passes("live")
    wait_until_sync(lambda: reports_of([a]) and any(a.home.glob("backups/*.backup")), TIMEOUT_S)
    for server in b, c:
        assert tolerated_failures(a) == 0
        install(server, JOIN, versions.first, a)
    wait_until_sync(lambda: all(tolerated_failures(each) == 1 for each in servers), TIMEOUT_S)
    assert "member" in b.admin(FOUND, versions.first)

    # The host of the leader and of the job is lost, and gets a successor with its address.
    lost_name = members_of(b)[a.address]
    a.kill()
    shutil.rmtree(a.home / "data")
    reports = reports_of([b, c])
    load.wait_for_orders()
    install(a, "--replace-lost", versions.first, b)
    assert members_of(a).keys() == {server.address for server in servers}
    assert members_of(a)[a.address] != lost_name
    wait_until_sync(lambda: reports_of([b, c]) > reports, TIMEOUT_S)

    # A second host is lost within a day, and the administrator removes its member.
    lost_name = members_of(a)[c.address]
    c.kill()
    shutil.rmtree(c.home / "data")
    a.request("DELETE", f"/admin/members/{lost_name}").raise_for_status()
    install(c, JOIN, versions.first, a)
    load.stop()
    load.verify(*servers)

    # Two hosts are lost, and the group is restored from the third.
    b.kill()
    c.kill()
    check_diagnosis_without_quorum(a)
    a.request("POST", "/admin/backup?consistency=serializable").raise_for_status()
    a.stop()
    for server in servers:
        (server.home / "data").rename(server.home / "former")
    install(a, "--restore", versions.first)
    load.verify(a)
    load.start()
    for server in b, c:
        install(server, JOIN, versions.first, a)

    # A release whose migration fails stops at the first server.
    a.request("POST", "/admin/backup").raise_for_status()
    assert "IndexError" in a.admin("check shop.backup", versions.failing)
    b.stop()
    b.start(versions.failing)
    b.wait_for("ready", problem="rollout-failed")
    assert not b.passes("ready")
    load.wait_for_orders()
    restart(b, versions.first)
    b.log.write_text("")  # it has the traceback of the migration

    assert a.admin("check shop.backup", versions.second) is None
    upgrade(servers, FIRST_ORDER, versions, load)
    reports = reports_of(servers)
    wait_until_sync(lambda: reports_of(servers) > reports, TIMEOUT_S)


@pytest.mark.slow
@pytest.mark.parametrize("order", OTHER_ORDERS, ids=lambda order: "".join(map(str, order)))
def test_an_upgrade_in_another_order_keeps_the_orders(versions, servers, load, order):
    for server in servers[1:]:
        install(server, JOIN, versions.first, servers[0])
    upgrade(servers, order, versions, load)


@pytest.mark.slow
@pytest.mark.parametrize("snapshot_entries", [10_000])  # so that only the logs have the orders
@pytest.mark.parametrize("size", [1, 3])
def test_an_upgrade_after_a_crash_needs_the_former_version_once(versions, servers, load, size):
    group = servers[:size]
    for server in group[1:]:
        install(server, JOIN, versions.first, group[0])
    load.wait_for_orders()
    for server in group:
        server.kill()
    for server in group:
        server.start(versions.second)
    last = group[-1]
    last.wait_for("serving", problem="label-differs")
    assert refuses_calls(last)

    last.stop()
    last.start(versions.first)
    wait_until_sync(lambda: any(server.passes("serving") for server in group), TIMEOUT_S)
    restart(last, versions.second)
    for server in group:
        server.wait_for("serving")
    load.stop()
    load.verify(*group)
    assert last.orders()[0]["has_delivery"]


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#after-an-unclean-shutdown")
@pytest.mark.parametrize("snapshot_entries", [10_000])
@pytest.mark.parametrize(
    ("is_killed", "release"), [(False, "second"), (True, "third")], ids=["clean", "killed-skipping"]
)
def test_a_single_server_upgrades_in_place(versions, servers, load, is_killed, release):
    server, new = servers[0], getattr(versions, release)
    if is_killed:
        server.kill()
        assert "did not shut down cleanly" in server.admin("--accept-warnings", new)
    failures = server.upgrade(versions.first, new)
    assert len(failures) == is_killed, failures
    load.stop()
    load.verify(server)
    oldest, *_, newest = server.orders()
    assert oldest["has_delivery"] and not newest["has_delivery"]
    if release == "third":
        assert (oldest["postage"], newest["postage"]) == (5, 0)


@pytest.mark.slow
def test_the_installer_keeps_the_old_version_if_a_migration_fails(versions, servers, load):
    _, failure = servers[0].upgrade(versions.first, versions.failing)
    assert "IndexError" in failure
    load.stop()
    load.verify(servers[0])
    assert "has_delivery" not in servers[0].orders()[0]


@pytest.mark.slow
@pytest.mark.parametrize("snapshot_entries", [10_000])
def test_a_group_skips_a_release_although_servers_are_killed(versions, servers, load):
    a, b, c = servers
    for server in b, c:
        install(server, JOIN, versions.first, a)
    wait_until_sync(lambda: tolerated_failures(a) == 1, TIMEOUT_S)
    load.wait_for_orders()
    a.kill()
    assert a.admin("--accept-warnings", versions.third) is None
    (failure,) = a.upgrade(versions.first, versions.third)
    assert "warning: the member did not shut down cleanly" in failure
    assert b.upgrade(versions.first, versions.third) == []
    b.wait_for("serving")

    c.kill()
    assert c.admin("--accept-warnings", versions.third) is None
    c.start(versions.third)
    for server in servers:
        server.wait_for("serving")
    load.stop()
    load.verify(*servers)
    assert [server.orders()[0]["postage"] for server in servers] == [5, 5, 5]
