"""The installed product follows each step of "Ship it inside your product", under load."""

import contextlib
import json
import os
import platform
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from consensus import Replica, __version__
from consensus.runtime.concurrency.starvation import RECOMMENDED_S
from tests.docs.manual import ROOT
from tests.examples.product import FOUND, GUIDE, JOIN, TIMEOUT_S, UNIT, Load, Server, Versions
from tests.interop import require_program
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.timeout(800), pytest.mark.xdist_group("product")]

EXAMPLE = ROOT / "examples/product"
SNAPSHOT_ENTRIES = 20
FIRST_ORDER, *OTHER_ORDERS = (0, 1, 2), (1, 0, 2), (1, 2, 0)
"""Orders of an upgrade. Server 0 has founded the group and leads it, and the others are alike."""


def test_the_guide_shows_the_files_without_their_headers():
    pages = GUIDE + (ROOT / "docs/library/DEPLOYMENTS.md").read_text()
    listings = re.findall(r"(?s)as `(\w+\.\w+)`:\n\n```\w+\n(.*?)```", pages)
    files = {*EXAMPLE.glob("*.py"), EXAMPLE / "pyproject.toml"}
    linked = {"shop_server.py", "pyproject.toml"}
    for name in linked:
        assert f"[`{name}`](../../examples/product/{name})" in GUIDE
        files.remove(EXAMPLE / name)
    assert dict(listings) == {path.name: path.read_text().partition("\n\n")[2] for path in files}
    for excerpt in re.search(r"(?s)```python\n(.*?)```", GUIDE)[1].split("\n\n\n"):
        assert excerpt in (EXAMPLE / "shop_server.py").read_text()


def test_the_examples_and_the_manual_use_the_recommended_switch_interval():
    files = [*ROOT.glob("examples/**/*.py"), *ROOT.glob("docs/library/*.md")]
    text = "".join(path.read_text() for path in files)
    assert set(map(float, re.findall(r"switch_interval_s=([\d.]+)", text))) == {RECOMMENDED_S}


@pytest.mark.slow
def test_systemd_accepts_the_unit(tmp_path):
    unit = tmp_path / "shop.service"
    unit.write_text((EXAMPLE / unit.name).read_text().replace("/opt/shop/current", sys.prefix))
    command = [require_program("systemd-analyze"), "verify", "--man=no", unit]
    assert unit.name not in subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


@pytest.mark.slow
def test_the_unit_has_an_exposure_of_at_most_4():
    command = [require_program("systemd-analyze"), "security", "--offline=true", "--threshold=40"]
    done = subprocess.run([*command, EXAMPLE / "shop.service"], capture_output=True, text=True)
    assert done.returncode == 0 and "exposure level" in done.stdout, done


def run_from_checkout(home, program, **settings):
    variables = {
        "SHOP_HOME": str(home),
        "SHOP_CLIENT_PORT": "1",
        "RAFTYARD_SECRET": "the secret of this test",
        "PYTHONPATH": os.pathsep.join(map(str, [home, EXAMPLE, ROOT / "examples/shop", ROOT])),
    }
    options = {"env": os.environ | variables | settings, "timeout": TIMEOUT_S, "text": True}
    return subprocess.run([sys.executable, "-c", program], capture_output=True, **options)


def test_the_example_stays_short():
    assert sum(len(path.read_text().splitlines()) for path in EXAMPLE.glob("*.py")) <= 150


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("SHOP_MEMBERS", "{a:127.0.0.1:7001}", "SHOP_MEMBERS must be JSON"),  # without the quotes
        ("RAFTYARD_SECRET", "", "secret"),
        ("RAFTYARD_ACCEPTED_SECRET", "short", "accepted_secret="),
    ],
)
def test_a_wrong_setting_gives_one_line(tmp_path, name, value, message):
    Replica.create(tmp_path / "data", "127.0.0.1:1")
    done = run_from_checkout(tmp_path, "import shop_server", **{name: value})
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1 and message in line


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
    servers[0].restock(versions.first)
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
    with ThreadPoolExecutor(1) as pool:  # both wait for the cutover until their timeout
        querying = pool.submit(server.request, "GET", "/orders/ada")
        command = server.request("POST", "/orders/grace", "refused", json=lines)
        query = querying.result()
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
    first.upgrade_successfully(versions.first, versions.second)
    pause_until_the_logs_are_compacted(servers, load)
    assert refuses_calls(first)
    second.wait_for("serving")
    third.wait_for("serving")
    earlier_orders = third.orders()
    assert "has_delivery" not in earlier_orders[0]

    second.upgrade_successfully(versions.first, versions.second)
    first.wait_for("serving")
    second.wait_for("serving")
    load.wait_for_orders()
    third.wait_for("serving", problem="label-differs")
    assert refuses_calls(third)

    third.upgrade_successfully(versions.first, versions.second)
    third.wait_for("serving")
    load.stop()
    load.verify(*servers)
    deliveries = [order["has_delivery"] for order in third.orders()]
    assert all(deliveries[: len(earlier_orders)]) and not deliveries[-1]
    assert deliveries == sorted(deliveries, reverse=True)
    assert first.request("GET", "/orders/grace").json() == []


def members_of(server):
    return {address: name for name, address in server.ask("members").items()}


def tolerated_failures(server):
    return server.report().tolerated_failures or 0


def leads(server):
    report = server.report()
    return report.leader == report.reporter


def check_diagnosis_without_quorum(server, version):
    server.wait_for("ready", problem="no-leader")
    assert server.request("GET", "/health/ready").json() == {"ready": False}
    text = server.output("--for-support", version)
    found = json.loads(text)
    labels = {found["report"]["label"]: "shop 1"}
    python = platform.python_version()
    assert found["versions"] == {"python": python, "raftyard": __version__, "labels": labels}
    (health,) = found["health"].values()
    assert health["problems"][0]["code"] == "no-leader"
    assert len(found["report"]["members"]) == 3
    assert found["report"]["next_timers"], "their keys are the IDs of the orders"
    assert not re.search(r"\w{8}(-\w{4}){3}-\w{12}|\b(ada|tea)\b|a secret of", text)


def reports_of(servers):
    return sum(server.log.read_text().count("tea in stock: ") for server in servers)


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#back-up-and-restore", "PRODUCT.md#other-supervisors")
def test_the_orders_survive_each_step_of_the_guide(versions, servers, load):
    a, b, c = servers
    assert a.request("POST", "/orders/ada", "1", json=[]).status_code == 422  # a used key
    assert a.admin("correct-time", versions.first) is None
    assert a.passes("live")
    wait_until_sync(lambda: reports_of([a]) and any(a.home.glob("backups/*.backup")), TIMEOUT_S)
    for server in b, c:
        assert tolerated_failures(a) == 0
        install(server, JOIN, versions.first, a)
    wait_until_sync(lambda: all(tolerated_failures(each) == 1 for each in servers), TIMEOUT_S)
    assert "tolerates 1 further failure" in b.output("status$", versions.first)
    assert "already has the member" in b.admin(FOUND, versions.first)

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
    assert a.admin("remove", versions.first, NAME=lost_name) is None
    install(c, JOIN, versions.first, a)
    load.stop()
    load.verify(*servers)

    # Two hosts are lost, and the group is restored from the third.
    b.kill()
    c.kill()
    check_diagnosis_without_quorum(a, versions.first)
    assert a.admin("--serializable", versions.first) is None
    a.stop()
    for server in servers:
        (server.home / "data").rename(server.home / "former")
    install(a, "--restore", versions.first)
    load.verify(a)
    load.start()
    for server in b, c:
        install(server, JOIN, versions.first, a)

    # A release whose migration fails stops at the first server.
    assert a.admin("save shop.backup$", versions.first) is None
    assert "IndexError" in a.admin("--against shop.backup", versions.failing)
    status, output = b.upgrade(versions.first, versions.second, served_as=versions.failing)
    assert status == 1 and "The group has rejected the new release" in output, output
    b.wait_for("serving")
    load.wait_for_orders()
    b.log.write_text("")  # it has the traceback of the migration

    assert a.admin("--against shop.backup", versions.second) is None
    upgrade(servers, FIRST_ORDER, versions, load)
    reports = reports_of(servers)
    wait_until_sync(lambda: reports_of(servers) > reports, TIMEOUT_S)


@pytest.mark.slow
def test_the_tools_work_on_a_host_but_not_without_the_secret(versions, servers, load):
    server, version = servers[0], versions.first
    load.stop()
    server.request("POST", "/statements/ada").raise_for_status()
    sent = f"a statement of {load.acknowledged} orders"
    wait_until_sync(lambda: sent in server.log.read_text(), TIMEOUT_S)
    assert "leads in term" in server.output("status$", version)
    assert server.output("jobs failures", version) == "no job has a recorded failure\n"

    options = {"env": version | server.settings, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["raftyard", "console"], **options) as console:
        try:
            url = console.stdout.readline().split()[-1]
            with httpx.Client(base_url=url, timeout=TIMEOUT_S, trust_env=False) as page:
                assert "<html" in page.get("").text
                assert page.post("api/report", json={}).json()["report"]["leader"]
                entries = page.post("api/log", json={}).json()["entries"]
                assert "place" in [entry["command"] for entry in entries]
        finally:
            console.terminate()

    server.settings["RAFTYARD_SECRET"] = "the secret of a stranger"
    assert server.admin("status$", version) is not None
    assert "another secret" in server.admin("save shop.backup$", version)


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
@pytest.mark.parametrize("snapshot_entries", [10_000])
def test_a_single_server_is_upgraded_although_the_power_fails(versions, servers, load):
    server, old, new = servers[0], versions.first, versions.third
    server.kill()
    assert "did not shut down cleanly" in server.admin("--strict", new)
    status, _ = server.upgrade(old, new, power_fails_at="stop")
    assert status == -signal.SIGKILL
    assert "the service is down meanwhile" in server.upgrade_successfully(old, new)

    upgraded = server.process
    server.upgrade_successfully(old, new)
    assert server.process is upgraded and upgraded.poll() is None
    load.stop()
    load.verify(server)
    oldest, *_, newest = server.orders()
    assert oldest["has_delivery"] and not newest["has_delivery"]
    assert (oldest["postage"], newest["postage"]) == (5, 0)


@pytest.mark.slow
def test_the_old_version_stays_if_a_migration_fails_or_the_new_one_exits(versions, servers, load):
    server = servers[0]
    status, output = server.upgrade(versions.first, versions.failing)
    assert status == 1 and "IndexError" in output and "keeps the old release" in output, output
    load.wait_for_orders()

    broken = versions.second | {"SHOP_MEMBERS": "?"}
    status, output = server.upgrade(versions.first, versions.second, served_as=broken)
    assert status == 1 and "The server has exited" in output, output
    load.stop()
    load.verify(server)
    assert "has_delivery" not in server.orders()[0]


@pytest.mark.slow
def test_the_script_reports_what_runs_and_survives_a_lost_terminal(versions, servers, load):
    server, old = servers[0], versions.first
    load.stop()
    server.link_as_in_upgrade(old, versions.crashing)
    status, output = server.upgrade(old, versions.crashing)
    assert status == 1 and "still runs the release with the label" in output, output

    server.stop()
    status, output = server.upgrade(old, versions.crashing)
    assert status == 1 and "keeps the new one" in output and "Started" not in output, output
    assert (server.home / "opt/current").resolve().name == "2"

    assert server.upgrade(old, versions.third, hangs_up=True)[0] == 0
    assert "ZeroDivisionError" in server.log.read_text()
    server.log.unlink()  # the fixture allows no traceback
    load.verify(server)


@pytest.mark.slow
def test_simultaneous_upgrades_stop_one_server_at_a_time(versions, servers, load, monkeypatch):
    for server in servers[1:]:
        install(server, JOIN, versions.first, servers[0])
    stop, running = Server.stop, []

    def stop_and_count(server):
        stop(server)
        running.append(sum(each.process.poll() is None for each in servers))

    monkeypatch.setattr(Server, "stop", stop_and_count)
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda it: it.upgrade_successfully(versions.first, versions.second), servers))
    assert running == [2, 2, 2]
    load.stop()
    load.verify(*servers)


@pytest.mark.slow
def test_a_rejected_release_keeps_running_while_the_quorum_needs_it(versions, servers, load):
    (a, b, c), old, new = servers, versions.first, versions.failing
    for server in b, c:
        install(server, JOIN, old, a)
    wait_until_sync(lambda: tolerated_failures(a) == 1, TIMEOUT_S)
    b.stop()
    b.link_as_in_upgrade(old, new)
    b.start(new)
    b.wait_for("ready", problem="rollout-failed")
    c.kill()

    def misses_c():
        return any(each.address == c.address and not each.reachable for each in b.report().members)

    wait_until_sync(misses_c, TIMEOUT_S)
    rejected = b.process
    status, output = b.upgrade(old, new, "--wait=5")
    assert status == 1 and f"without {c.address}, stopping this server" in output, output
    assert b.process is rejected and rejected.poll() is None
    load.wait_for_orders()

    c.start(old)
    status, output = b.upgrade(old, new)
    assert status == 1 and "has rejected" in output and "Started" in output, output
    b.wait_for("serving")
    load.stop()
    load.verify(b)
    assert "IndexError" in b.log.read_text()
    b.log.unlink()  # the fixture allows no traceback, but the migration's is expected


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#after-an-unclean-shutdown")
@pytest.mark.parametrize("snapshot_entries", [10_000])
def test_a_group_skips_a_release_although_hosts_fail(versions, servers, load):
    (a, b, c), old, new = servers, versions.first, versions.third
    for server in b, c:
        install(server, JOIN, old, a)
    wait_until_sync(lambda: tolerated_failures(a) == 1, TIMEOUT_S)
    status, output = a.upgrade(old, new, f"--endpoints={b.endpoint}")
    assert status == 1 and "Pass this host's client address" in output, output
    c.kill()
    a.wait_for("ready", problem="member-unreachable")
    load.wait_for_orders()
    running = a.process
    status, output = a.upgrade(old, new, "--wait=5")
    assert status == 1 and f"without {c.address}, stopping this server" in output, output
    assert a.process is running and running.poll() is None

    # All hosts lose power. The script starts its own server.
    for server in servers:
        server.kill()
    for server in b, c:
        server.start(old)
    a.upgrade_successfully(old, new)
    wait_until_sync(lambda: tolerated_failures(b) == 0, TIMEOUT_S)
    b.upgrade_successfully(old, new)
    b.wait_for("serving")

    c.kill()  # the old release can no longer serve
    c.upgrade_successfully(old, new)
    for server in servers:
        server.wait_for("serving")
    load.stop()
    load.verify(*servers)
    assert [server.orders()[0]["postage"] for server in servers] == [5, 5, 5]


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#rotate-the-secret")
def test_the_secret_is_rotated_and_a_removed_server_stays_down(versions, servers, load):
    a, b, _ = servers
    install(b, JOIN, versions.first, a)
    old, new = a.settings["RAFTYARD_SECRET"], "the new secret of these tests"
    for own, accepted in (old, new), (new, old), (new, ""):
        for server in a, b:  # each needs the other to become ready
            server.settings |= {"RAFTYARD_SECRET": own, "RAFTYARD_ACCEPTED_SECRET": accepted}
            restart(server, versions.first)
    load.stop()
    load.verify(a, b)

    assert a.admin("remove", versions.first, NAME=members_of(a)[b.address]) is None
    assert str(b.process.wait(TIMEOUT_S)) == UNIT["RestartPreventExitStatus"]
    b.start(versions.first)  # as after a reboot
    assert str(b.process.wait(TIMEOUT_S)) == UNIT["RestartPreventExitStatus"]
    assert "was removed from its group" in "".join(b.log.read_text().splitlines()[-2:])
    load.verify(a)


@pytest.mark.slow
def test_a_server_exits_when_its_member_halts(versions, servers, load):
    server = servers[0]
    load.stop()
    # All further writes to files fail, as on a full disk.
    resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (1, 1))
    with contextlib.suppress(httpx.TransportError):
        server.request("POST", "/orders/grace", "more", json=[{"item": "tea", "count": 1}])
    assert server.process.wait(TIMEOUT_S) in (1, 120)  # Python's status if it cannot flush its log
    assert UNIT["Restart"] == "always" and UNIT["RestartPreventExitStatus"] not in ("1", "120")
    server.start(versions.first)
    server.wait_for("serving")
    load.verify(server)


@pytest.mark.slow
@pytest.mark.drill("PRODUCT.md#after-a-revert-of-hosts")
@pytest.mark.parametrize("snapshot_entries", [10_000])  # a snapshot would hide the revert
def test_the_only_host_that_was_not_reverted_keeps_the_orders(versions, servers, load):
    a, b, c = servers
    for server in b, c:
        install(server, JOIN, versions.first, a)
    for server in a, b:
        server.stop()
        shutil.copytree(server.home / "data", server.home / "last night")
        server.start(versions.first)
        server.wait_for("ready")
    load.wait_for_orders(100)  # more entries than the others log before they meet c again
    load.stop()
    load.verify(c)
    last_term = c.report().term
    for server in c, a, b:
        server.stop()
    for server in a, b:
        shutil.rmtree(server.home / "data")
        (server.home / "last night").rename(server.home / "data")
        server.start(versions.first)
    a.wait_for("ready")
    while a.report().term <= last_term:  # after an election under load, c could win the next
        restart(a if leads(a) else b, versions.first)
    assert len(a.orders()) < load.acknowledged
    a.wait_for("ready", "member-unreachable")
    assert "First read that member's log" in a.problems()

    def has_told_the_others():
        """Act as systemd. If the leader is the one that halts, it exits with the same advice."""
        for server in servers:
            if server.process.poll() is not None:
                server.start(versions.first)
        time.sleep(1)
        told.extend(each.problems() for each in (a, b))
        return any("has halted" in each for each in told)

    told = []
    wait_until_sync(has_told_the_others, TIMEOUT_S)
    name = json.loads((c.home / "data/identity.json").read_text())["member"]
    notice = next(each for each in told if "has halted" in each)
    assert f"{name} ({c.address}) has committed entries that the leader lacks, as after" in notice
    assert "Keep all data directories, and follow the advice in that member's log" in notice
    advice = f"stop the others. Then start {name} and restore its serializable backup"
    assert advice in "".join(server.log.read_text() for server in servers)

    for server in servers:
        server.kill()
    c.start(versions.first)
    c.wait_for("live")
    assert c.admin("--serializable", versions.first) is None
    c.stop()
    for server in servers:
        (server.home / "data").rename(server.home / "former")
    install(c, "--restore", versions.first)
    for server in a, b:
        install(server, JOIN, versions.first, c)
    load.verify(*servers)
    wait_until_sync(lambda: all(tolerated_failures(each) == 1 for each in servers), TIMEOUT_S)
