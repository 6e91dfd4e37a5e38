"""Installs and runs ``examples/product`` with the commands of "Ship it inside your product"."""

import contextlib
import itertools
import math
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import httpx

from consensus import SyncClient
from tests.docs.manual import ROOT
from tests.examples.installs import Environment, copy_checkout, pip_arguments
from tests.examples.reader import blocks
from tests.ports import reserved_addresses
from tests.waiting import wait_until_sync

GUIDE = (ROOT / "docs/library/PRODUCT.md").read_text()
UNIT = dict(re.findall(r"(?m)^(\w+)=(.*)", (ROOT / "examples/product/shop.service").read_text()))
COMMANDS = re.findall(r"(?<=[`\n/])raftyard \w[^`\n>]+", GUIDE.replace("\\\n", ""))
FOUND, JOIN = r"create \S+ --data-dir \S+$", r"--join \S+$"
"""Patterns of the guide's commands."""
SYSTEMCTL = """#!/bin/sh
echo "$1" >"$SHOP_HOME/request.tmp" && mv "$SHOP_HOME/request.tmp" "$SHOP_HOME/request"
until test -s "$SHOP_HOME/status"; do sleep 0.05; done
read status <"$SHOP_HOME/status" && rm "$SHOP_HOME/status" && exit "$status"
"""
"""A stand-in, whose requests ``Server.upgrade`` carries out."""
TEST_OPTIONS = 'snapshot_entries=int(os.environ["SNAPSHOT_ENTRIES"]), timeout_s=15'
"""The only change of the example, so that a compaction and a timeout come sooner."""
TIMEOUT_S = 180
PROBE_INTERVAL_S = 0.3
ORDER_INTERVAL_S = 0.25
"""The pause of the load, unless the test waits for orders."""
THIRD_MIGRATION = """
    @staticmethod
    @migration(3, rows="orders")
    def charge_delivery(key: UUID, order: Order) -> Order:
        order.postage += 5 * order.has_delivery
        return order

"""


def replace_in(path, old, new):
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new))


class Versions:
    """The installed versions. Version 2 shares the environment, apart from the package ``shop``.

    Attributes:
        first, second: the environment variables with which a version runs.
        failing: those of a version 2 whose migration raises an exception.
        crashing: those of a version 2 that is ready after its migration, but exits without serving.
        third: those of a version 3, whose migration uses the result of version 2's.
        environment: the virtual environment.
    """

    def __init__(self, directory, python=sys.executable):
        checkout = copy_checkout(directory / "checkout")
        server = checkout / "examples/product/shop_server.py"
        replace_in(server, "backup_directory=", f"{TEST_OPTIONS}, backup_directory=")
        environment = self.environment = Environment(directory / "env", python)
        environment.install(checkout, *pip_arguments("PRODUCT"))

        shop = checkout / "examples/shop/shop.py"
        (diff,) = blocks("WRITING", language="diff")
        before = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("+"))
        after = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("-"))
        replace_in(shop, before, after)
        replace_in(shop, "from consensus import ", "from consensus import migration, ")
        replace_in(shop.with_name("pyproject.toml"), 'version = "1"', 'version = "2"')
        second = directory / "second"
        environment.install(checkout, "--no-deps", f"--target={second}", shop.parent)

        failing = shutil.copytree(second, directory / "failing")
        replace_in(failing / "shop.py", "order.has_delivery = True", "order.lines[1].count = 0")
        third = shutil.copytree(second, directory / "third")
        replace_in(third / "shop.py", "version=2):\n", f"version=3):{THIRD_MIGRATION}")
        replace_in(third / "shop.py", "    paid: bool", "    postage: int = 0\n    paid: bool")
        crashing = shutil.copytree(second, directory / "crashing")
        shutil.copy(server, crashing)
        crash = "await shop.available.aio('tea'); await asyncio.sleep(3); 1 / 0; yield"
        replace_in(crashing / server.name, "yield", crash)
        self.crashing = environment.variables | {"PYTHONPATH": str(crashing), "CRASHES": "1"}
        self.first = environment.variables
        self.second = self.first | {"PYTHONPATH": str(second)}
        self.third = self.first | {"PYTHONPATH": str(third)}
        self.failing = self.first | {"PYTHONPATH": str(failing)}


class Server:
    """One host, with free ports in place of the guide's."""

    def __init__(self, home, http, snapshot_entries):
        home.mkdir()
        self.home = home
        self.log = home / "server.log"
        self.address, self.web_address, self.endpoint = reserved_addresses(3)
        self.process = None
        self._crashes = False
        self._http = http
        self._releases = {}
        self.settings = {
            "PORT": self.web_address.rpartition(":")[2],
            "SHOP_HOME": str(home),
            "SHOP_CLIENT_PORT": self.endpoint.rpartition(":")[2],
            "RAFTYARD_ENDPOINTS": self.endpoint,
            "RAFTYARD_SECRET": "a secret of these tests",
            "MACHINES": re.search("MACHINES='(.*)'", GUIDE)[1],
            "SNAPSHOT_ENTRIES": str(snapshot_entries),
        }

    def _command(self, pattern, **words):
        """Return the arguments of the guide's only matching command."""
        (line,) = {each.strip() for each in COMMANDS if re.search(f"^raftyard .*{pattern}", each)}
        line = line.replace("$HOST:7001", self.address)
        line = re.sub(r"\$([A-Z_]+)(:7001)?", lambda it: (self.settings | words)[it[1]], line)
        return shlex.split(line)[1:]

    def run(self, version, *arguments):
        """Run ``raftyard`` as an operator does, with the settings of this host."""
        options = {"cwd": self.home, "env": version | self.settings, "timeout": TIMEOUT_S}
        command = version.get("FROZEN_SHOP", "raftyard"), *arguments
        return subprocess.run(command, **options, capture_output=True, text=True)

    def admin(self, pattern, version, other=None, **words):
        """Run the guide's only matching command; return its error, or None after a success."""
        words |= {"OTHER": other.address} if other else {}
        done = self.run(version, *self._command(pattern, **words))
        return done.stderr if done.returncode else None

    def output(self, pattern, version):
        done = self.run(version, *self._command(pattern))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def restock(self, version):
        arguments = [each.replace("100", str(10**9)) for each in self._command("restock")]
        done = self.run(version, *arguments)
        assert done.returncode == 0, done.stderr

    def ask(self, operation):
        """Call the client port from this process, which is cheaper than a command."""
        with SyncClient(self.endpoint, secret=self.settings["RAFTYARD_SECRET"]) as client:
            return getattr(client, operation)()

    def report(self):
        return self.ask("report")

    def problems(self):
        (health,) = self.ask("health").values()
        problems = health.problems if health.live else ()
        return "\n".join(f"{each.code}: {each.cause}. {each.remedy}" for each in problems)

    def start(self, version):
        """Run the command of the systemd unit."""
        line = UNIT["ExecStart"].removeprefix("/opt/shop/current/bin/")
        line = re.sub(r"\$\{(\w+)\}", lambda name: self.settings[name[1]], line)
        if executable := version.get("FROZEN_SHOP"):
            line = line.replace("uvicorn shop_server:app", f"{executable} serve")
        options = {"cwd": self.home, "env": version | self.settings, "stdout": subprocess.DEVNULL}
        self._crashes = "CRASHES" in version
        with self.log.open("a") as log:
            self.process = subprocess.Popen(shlex.split(line), **options, stderr=log)

    def stop(self):
        self.process.terminate()
        status = self.process.wait(TIMEOUT_S)
        assert self._crashes or status in (0, -signal.SIGTERM)  # uvicorn repeats the signal

    def _install(self, version):
        """Return the directory of a release, as in ``/opt/shop``."""
        for release, installed in self._releases.items():
            if installed == version:
                return release
        release = self.home.resolve() / "opt" / str(len(self._releases) + 1)
        (release / "bin").mkdir(parents=True)
        admin = version.get("FROZEN_SHOP") or shutil.which("raftyard", path=version["PATH"])
        (release / "bin/raftyard").symlink_to(admin)
        (release / "bin/systemctl").write_text(SYSTEMCTL)
        (release / "bin/systemctl").chmod(0o700)
        self._releases[release] = version
        return release

    def upgrade(self, old, new, *flags, served_as=None, power_fails_at=None, hangs_up=False):
        """Run the upgrade command, and act as systemd for it. Return its status and its output.

        Args:
            served_as: what the server runs in place of ``new``, which the check still runs.
            power_fails_at: the action of ``systemctl`` after which all processes are killed.
            hangs_up: whether the script loses its terminal when it stops the server.
        """
        release, current = self._install(new), self.home / "opt/current"
        if not current.is_symlink():
            current.symlink_to(self._install(old))
        versions = self._releases | {release: served_as or new}
        variables = new | self.settings | {"PATH": f"{release}/bin:{new['PATH']}"}
        request, output = self.home / "request", self.home / "upgrade.log"
        terminal, device = (open(each, "wb") for each in os.openpty())  # noqa: SIM115
        with device, output.open("w") as file:
            log = device if hangs_up else file
            options = {"env": variables, "stdout": log, "stderr": log, "start_new_session": True}
            command = release / "bin/raftyard", *self._command("--unit"), *flags
            script = subprocess.Popen(command, **options)

        def has_ended():
            if request.exists():
                action = request.read_text().strip()
                request.unlink()
                status = self._systemctl(action, versions[current.resolve()])
                if action == "stop" and hangs_up:
                    terminal.close()
                    os.killpg(script.pid, signal.SIGHUP)
                if action == power_fails_at:
                    return True
                (self.home / "status").write_text(f"{status}\n")
            return script.poll() is not None

        try:
            wait_until_sync(has_ended, 2 * TIMEOUT_S)
        finally:
            terminal.close()
            if script.poll() is None:
                os.killpg(script.pid, signal.SIGKILL)
                script.wait(TIMEOUT_S)
                self.kill()
        # The only traceback is that of a failing migration, which the check logs.
        assert "sys.exit(main())" not in output.read_text(), output.read_text()
        return script.wait(TIMEOUT_S), output.read_text()

    def _systemctl(self, action, version):
        is_active = self.process.poll() is None
        if action == "is-active":
            return 0 if is_active else 3
        if action == "stop" and is_active:
            self.stop()
        elif action == "start" and not is_active:
            self.start(version)
        return 0

    def link_as_in_upgrade(self, old, new):
        """Create the links that the script leaves if it is interrupted after its check."""
        for name, version in ("previous", old), ("current", new):
            release = self._install(version)
            release.with_name(name).symlink_to(release)

    def upgrade_successfully(self, old, new):
        status, output = self.upgrade(old, new)
        assert status == 0, output
        return output

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait(TIMEOUT_S)

    def request(self, method, path, key="", **options):
        headers = {"Request-Id": key}
        url = f"http://{self.web_address}{path}"
        return self._http.request(method, url, headers=headers, **options)

    def passes(self, probe):
        with contextlib.suppress(httpx.TransportError):
            return self.request("GET", f"/health/{probe}").is_success
        return False

    def wait_for(self, probe, problem=None):
        """Wait until a probe succeeds, or until the health check has a problem with this code."""
        answers = ["no answer"]

        def has_happened():
            assert self.process.poll() is None, self.log.read_text()
            time.sleep(PROBE_INTERVAL_S)
            if not problem:
                return self.passes(probe)
            answers[0] = self.problems()
            return f"{problem}: " in answers[0]

        wait_until_sync(has_happened, TIMEOUT_S, what=answers)

    def orders(self):
        return self.request("GET", "/orders/ada").raise_for_status().json()

    def snapshots(self):
        return {path.name for path in self.home.glob("data/**/*.snap")}


class Load(contextlib.ExitStack):
    """Orders 1, 2, 3... pieces at the servers in turn, and repeats a request until it succeeds.

    Attributes:
        acknowledged: the number of orders with a result.
    """

    def __init__(self, servers):
        super().__init__()
        self.acknowledged = 0
        self._servers = itertools.cycle(servers)
        self._last = self._awaited = 0
        self._caller = None
        self._closing = threading.Event()
        self._thread = self.enter_context(ThreadPoolExecutor(1))
        self.callback(self._closing.set)

    def start(self):
        self._last = math.inf
        self._caller = self._thread.submit(self._order)

    def wait_for_orders(self, count=3):
        goal = self._awaited = self.acknowledged + count
        wait_until_sync(lambda: self.acknowledged >= goal or self._caller.done(), TIMEOUT_S)
        assert not self._caller.done(), self._caller.exception()

    def stop(self):
        """Stop after a further acknowledged order, so that no outcome is unknown."""
        self._last = self.acknowledged + 2
        self._caller.result(TIMEOUT_S)

    def verify(self, *servers):
        """Check that each server has each acknowledged order once."""
        for server in servers:
            counts = [order["lines"][0]["count"] for order in server.orders()]
            assert counts == list(range(1, self.acknowledged + 1))

    def _order(self):
        while self.acknowledged < self._last and not self._closing.is_set():
            if self.acknowledged >= self._awaited:
                self._closing.wait(ORDER_INTERVAL_S)
            count = self.acknowledged + 1
            lines = [{"item": "tea", "count": count}]
            if not (server := next(self._servers)).passes("serving"):  # as a load balancer does
                self._closing.wait(0.01)
                continue
            with contextlib.suppress(httpx.TransportError):
                answer = server.request("POST", "/orders/ada", str(count), json=lines)
                # uvicorn answers 500 to the requests that it cancels at its stop.
                assert answer.status_code in (200, 429, 500, 503, 504), answer.text
                self.acknowledged += answer.is_success
