"""A customer's hosts. Each is a network namespace, and a router with a firewall connects them."""

import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import time

import httpx

from chaos.cluster.namespaces import NetworkNamespace
from tests.upgrade.releases import PRESENT, ROOT
from tests.waiting import wait_until_sync

PORT = 7001
ROUTER = "10.0.0.254"
SECRET = "the secret of this customer"
TIMEOUT_S = 90
POLL_S = 0.5


def ip(namespace, *commands):
    asyncio.run(namespace.ip(*commands))


class Host:
    """One host. Its attributes are the customer's settings, which mistakes and corrections change.

    Attributes:
        address, join: the arguments of ``raftyard member create``.
        options: further arguments of ``Replica.open``.
        release, shop: the installed Raftyard, and the directory of the installed application.
    """

    def __init__(self, site, name, number):
        self.name, self.number, self.ip = name, number, f"10.0.0.{number}"
        self.address, self.join, self.options = self.real_address, None, {}
        self.secret, self.release, self.shop = SECRET, PRESENT, ROOT / "examples/shop"
        self.home = site.directory / name
        self.home.mkdir()
        self.data, self.log = self.home / "data", self.home / "server.log"
        self.process = None
        self._router = site.router
        self._namespace = site.enter_context(contextlib.closing(NetworkNamespace()))
        self._socket = f"{site.sockets}/{name}"  # the test reaches a host whatever its firewall is
        transport = httpx.HTTPTransport(uds=self._socket, verify=False)
        self._http = site.enter_context(httpx.Client(transport=transport, timeout=TIMEOUT_S))
        site.callback(self.kill)
        ip(
            site.router,
            f"link add to-{name} type veth peer name eth0 netns {self._namespace.thread_id}",
            f"address add {ROUTER}/32 dev to-{name}",
            f"link set to-{name} up",
        )
        ip(self._namespace, "link set lo up", "link set eth0 up")
        self._configure()

    @property
    def real_address(self):
        return f"{self.ip}:{PORT}"

    def renumber(self):
        ip(self._router, f"route delete {self.ip}")
        ip(self._namespace, f"address delete {self.ip}/32 dev eth0")
        self.ip = f"10.0.9.{self.number}"
        self._configure()

    def _configure(self):
        ip(self._router, f"route add {self.ip} dev to-{self.name}")
        route = f"route replace default via {ROUTER} dev eth0 onlink"
        ip(self._namespace, f"address add {self.ip}/32 dev eth0", route)

    def _run(self, *arguments):
        path = self.release.tree, ROOT, ROOT / "examples/product", self.shop
        variables = {
            "PYTHONPATH": os.pathsep.join(map(str, path)),
            "SHOP_HOME": str(self.home),
            "SHOP_CLIENT_PORT": "8001",
            "RAFTYARD_SECRET": self.secret,
        }
        command = sys.executable, "-m", "tests.installation.program", self._namespace.path
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [*command, *arguments], cwd=self.home, env=os.environ | variables, stderr=log
            )

    def create(self, *flags):
        """Run ``raftyard member create``; return its error message, or "" after a success."""
        self._run("create", self.address, *(["--join", self.join] if self.join else []), *flags)
        return self.log.read_text() if self.process.wait(TIMEOUT_S) else ""

    def start(self):
        self._run("serve", self._socket, json.dumps(self.options))

    def install(self, *flags):
        error = self.create(*flags)
        assert not error, error
        self.start()

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait(TIMEOUT_S)

    def restart(self):
        self.kill()
        self.start()

    def request(self, method, path, key="", **options):
        """Return the response, which has the status 503 if the server does not run."""
        headers = {"Request-Id": key}
        try:
            with socket.socket(socket.AF_UNIX) as probe:  # httpx leaks a socket that cannot connect
                probe.connect(self._socket)
            return self._http.request(method, f"http://shop{path}", headers=headers, **options)
        except OSError, httpx.TransportError:
            return httpx.Response(503, json=[])

    def get(self, path):
        return self.request("GET", path).json()

    def messages(self):
        """Return what the installer sees: the problems, and the latest log."""
        return [*self.get("/admin/problems"), *self.log.read_text().splitlines()]


class Site(contextlib.ExitStack):
    """The hosts ``a``, ``b`` and ``c``, and the orders that the shop has acknowledged."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.sockets = self.enter_context(tempfile.TemporaryDirectory())  # a short path
        self.router = self.enter_context(contextlib.closing(NetworkNamespace()))
        asyncio.run(self.router.call(_enable_forwarding))
        ip(self.router, "link set lo up", "route add blackhole default")
        self.hosts = [Host(self, name, number) for number, name in enumerate("abc", 1)]
        self.a, self.b, self.c = self.hosts
        self.b.join = self.c.join = self.a.address
        self.orders = 0

    @contextlib.contextmanager
    def dropping(self, *selectors):
        """Let the router silently drop the packets that match a selector of ``ip rule``."""
        ip(self.router, *(f"rule add {each} blackhole" for each in selectors))
        yield
        ip(self.router, *(f"rule delete {each} blackhole" for each in selectors))

    def wait(self, condition, what):
        try:
            wait_until_sync(lambda: condition() or time.sleep(POLL_S), TIMEOUT_S, what)
        except AssertionError as error:
            for host in self.hosts:
                if host.process:
                    error.add_note("\n  ".join([f"host {host.name}:", *host.messages()]))
            raise

    def wait_for_message(self, host, *phrases):
        """Wait until one message of a host has all phrases, and return that message."""
        found = []

        def has_appeared():
            found.extend(it for it in host.messages() if all(each in it for each in phrases))
            return found

        self.wait(has_appeared, f"{host.name} says {phrases}")
        return found[0]

    def call(self, host, method, path, key="", **options):
        """Repeat a request until it succeeds."""
        what = f"{host.name} answers {path}"
        self.wait(lambda: host.request(method, path, key, **options).is_success, what)

    def order(self, host):
        if not self.orders:
            self.call(host, "POST", "/admin/stock", "stock", json={"item": "tea", "count": 10**6})
        count = self.orders + 1
        self.call(host, "POST", "/orders/ada", str(count), json=[{"item": "tea", "count": count}])
        self.orders = count

    def install(self, *hosts):
        for host in hosts:
            host.install()
            self.call(host, "GET", "/health/serving")
            self.order(host)

    def verify(self):
        """Check that three voters have all orders, and survive the loss of any one host."""
        addresses = sorted(host.real_address for host in self.hosts)

        def is_complete(host):
            return (
                host.get("/admin/tolerated-failures") == 1
                and sorted(host.get("/admin/members").values()) == addresses
                and host.request("GET", "/health/serving").is_success
            )

        self.wait(lambda: all(map(is_complete, self.hosts)), "failover works")
        for lost, other in (self.a, self.b), (self.b, self.c), (self.c, self.a):
            with self.dropping(f"from {lost.ip}", f"to {lost.ip}"):
                self.order(other)
        for host in self.hosts:
            counts = [order["lines"][0]["count"] for order in host.get("/orders/ada")]
            assert counts == list(range(1, self.orders + 1)), (host.name, counts)


def _enable_forwarding():
    with open("/proc/sys/net/ipv4/ip_forward", "w") as setting:  # of this thread's namespace
        setting.write("1")
