"""Three members behind one endpoint, which is a real HAProxy or a name, and their faults."""

import asyncio
import contextlib
import signal
import socket
from functools import partial

from consensus.launcher.cluster import Cluster, healthy
from consensus.launcher.ports import free_addresses, free_ports
from consensus.launcher.processes import spawn, stop_all
from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.net.addresses import split_address
from tests.interop import require_program, unavailable
from tests.waiting import wait_until_sync

HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
HAPROXY = """
global
    maxconn 200
    nbthread 1
defaults
    mode tcp
    timeout connect 1s
    timeout client 1h
    timeout server 1h
    option redispatch 1
listen members
    bind {endpoint}
    balance first
    option httpchk GET /readyz
    default-server check inter 500ms maxconn 200
"""
"""With ``balance first``, new connections go to the lost member until its checks have failed."""


class Relays(LoopThread):
    """Forwards connections, and can drop their data without closing them."""

    def __init__(self):
        super().__init__("relays")
        self.accepted = 0
        self.open = 0
        self.drops = lambda target, number: False

    def add(self, address, target):
        async def listen():
            server = await asyncio.start_server(
                lambda *streams: self.spawn(self._relay(target, *streams)), *split_address(address)
            )
            self.spawn(server.serve_forever())

        self.run(listen())

    def forget_connections(self):
        """Drop all further data of the open connections, as a gateway does after its failover."""
        accepted = self.accepted
        self.drops = lambda _, number: number < accepted

    async def _relay(self, target, reader, writer):
        copy = partial(self._copy, target, self.accepted)
        self.accepted += 1
        self.open += 1
        with contextlib.closing(writer), contextlib.suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection(*split_address(target))
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))
        self.open -= 1

    async def _copy(self, target, number, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                if not self.drops(target, number):
                    writer.write(data)


class HiddenCluster(Cluster):
    """Members with one client port on three addresses. Faults strike the last one, ``victim``.

    Its peers dial it, so one relay before its peer port can cut it off.
    """

    def __init__(self, program, directory):
        super().__init__(program, directory, names="abc")
        (self.port,) = free_ports(1)
        try:
            socket.create_server((HOSTS[-1], 0)).close()
        except OSError:
            unavailable("this system has only one loopback address")
        for member, host in zip(reversed(self.members), HOSTS, strict=True):
            member.client = f"{host}:{self.port}"
        self.victim = self.members[-1]
        (listening,) = free_addresses(1)
        self.victim.flags = ["--listen-peer-urls", f"http://{listening}"]
        self._relays = Relays()
        self._relays.add(self.victim.peer, listening)

    def stop(self):
        super().stop()
        self._relays.close()

    @contextlib.contextmanager
    def fault(self, kind):
        """Keep the victim "killed", "frozen" or "cut off" during a block."""
        if kind == "killed":
            self.kill(self.victim)
        elif kind == "frozen":
            self.victim.process.send_signal(signal.SIGSTOP)
        else:
            self._relays.drops = lambda *_: True
        try:
            yield
            if kind == "cut off":
                wait_until_sync(lambda: not healthy(self.victim.client, path="/readyz"), 30)
        finally:
            if kind == "killed":
                self.launch(self.victim)
            elif kind == "frozen":
                self.victim.process.send_signal(signal.SIGCONT)
            else:
                self._relays.forget_connections()

    def is_ready(self):
        return all(healthy(endpoint, path="/readyz") for endpoint in self.endpoints)

    def name(self, monkeypatch):
        """Return an endpoint whose name has the addresses of all members, the victim's first."""
        real = socket.getaddrinfo

        def look_up(name, *arguments, **options):
            hosts = HOSTS if name == "members.localhost" else [name]
            return [found for host in hosts for found in real(host, *arguments, **options)]

        monkeypatch.setattr(socket, "getaddrinfo", look_up)
        return f"members.localhost:{self.port}"

    @contextlib.contextmanager
    def haproxy(self):
        """Yield the endpoint of a load balancer that prefers the victim."""
        (endpoint,) = free_addresses(1)
        servers = [f"    server {member.name} {member.client}\n" for member in self.members[::-1]]
        config = self.directory / "haproxy.cfg"
        config.write_text(HAPROXY.format(endpoint=endpoint) + "".join(servers))
        command = [require_program("haproxy"), "-db", "-f", str(config)]
        process = spawn(command, self.directory / "haproxy.log")
        try:
            wait_until_sync(lambda: healthy(endpoint, path="/readyz"), 60)
            yield endpoint
        finally:
            stop_all([process])
