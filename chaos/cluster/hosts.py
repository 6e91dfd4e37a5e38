"""A host for each member: a network namespace with its own address, behind a router.

Proxies acknowledge packets themselves, so they cannot show how a member deals with TCP's timeouts
or with DNS. On hosts, members connect to each other directly and by name. The router is another
namespace, which drops packets on request and runs the name server. No link leads to the machine's
own network: this process relays the connections of clients. If a member's secret also protects its
client port, the relay presents that secret, so that workloads need none.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import itertools
import socket
import ssl
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from chaos.cluster.links import Flow
from chaos.cluster.nameserver import NameServer
from chaos.cluster.namespaces import NetworkNamespace
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.runtime.net.addresses import split_address

ROUTER: Final = ipaddress.IPv4Address("198.18.0.1")
"""From the range for network tests (RFC 2544). The hosts have the addresses after it."""

ETC_FILES: Final = {
    "resolv.conf": f"nameserver {ROUTER}\n",
    "nsswitch.conf": "hosts: files dns\n",
}
RELAY_BYTES: Final = 256 * 1024


def host_name(member: str) -> str:
    return f"{member}.chaos.test"


@attrs.define
class _Host:
    namespace: NetworkNamespace
    address: str
    is_connected: bool = True


class Hosts:
    """The router, the name server and the hosts of one cluster."""

    def __init__(self, directory: Path) -> None:
        self.name_server = NameServer()
        self._directory = directory.absolute()
        self._hosts: dict[str, _Host] = {}
        self._addresses = (str(ROUTER + number) for number in itertools.count(10))
        self._rules: dict[object, list[str]] = {}
        self._priorities = itertools.count(1)
        self._relays: set[asyncio.Task[None]] = set()
        self._cleanup = contextlib.ExitStack()
        self._router = self._new_namespace()

    async def start(self) -> None:
        self._directory.mkdir(exist_ok=True)
        for name, text in ETC_FILES.items():
            (self._directory / name).write_text(text)
        await self._router.ip(
            "link set lo up", f"address add {ROUTER}/32 dev lo", "route add blackhole default"
        )
        await self._router.call(lambda: Path("/proc/sys/net/ipv4/ip_forward").write_text("1"))
        port = await self._router.call(lambda: socket.socket(type=socket.SOCK_DGRAM))
        port.bind((str(ROUTER), 53))
        loop = asyncio.get_running_loop()
        await loop.create_datagram_endpoint(lambda: self.name_server, sock=port)
        self._cleanup.callback(self.name_server.close)

    async def stop(self) -> None:
        self._cleanup.close()
        await cancel_and_wait(*self._relays)

    async def add(
        self, member: str, *client_addresses: str, tls: ssl.SSLContext | None = None
    ) -> tuple[str, ...]:
        """Create a member's host; return the prefix that runs a command on it.

        Args:
            client_addresses: loopback addresses, which are relayed to the same ones on the host.
            tls: the context with which the relay connects there.
        """
        await self._create(member, next(self._addresses))
        for address in map(split_address, client_addresses):
            server = await asyncio.start_server(
                partial(self._accepted, member, address, tls), *address
            )
            self._cleanup.callback(server.close)
        mounts = "".join(
            f'[ ! -e /etc/{name} ] || mount --bind "$0/{name}" /etc/{name}; ' for name in ETC_FILES
        )
        return (
            *("nsenter", f"--net={self._directory / member}", "unshare", "--mount"),
            *("sh", "-ec", f'{mounts}exec "$@"', str(self._directory)),
        )

    def address(self, member: str) -> str:
        return self._hosts[member].address

    async def disconnect(self, member: str) -> None:
        """Drop all packets to and from a host, for good."""
        host = self._hosts[member]
        if host.is_connected:
            host.is_connected = False
            await self._router.ip(f"link delete {member}")

    async def replace(self, member: str, *, new_address: bool) -> None:
        """Give a stopped member a new host, which knows none of the old connections."""
        await self.disconnect(member)
        old = self._hosts[member]
        await self._create(member, next(self._addresses) if new_address else old.address)
        old.namespace.close()

    async def drop(self, flows: Iterable[Flow], owner: object) -> None:
        """Drop the packets from some members to others, until ``heal``."""
        priority = next(self._priorities)
        self._rules[owner] = rules = [
            f"priority {priority} iif {source} to {self.address(target)} blackhole"
            for source, target in flows
        ]
        await self._router.ip(*(f"rule add {rule}" for rule in rules))

    async def heal(self, owner: object) -> None:
        await self._router.ip(*(f"rule delete {rule}" for rule in self._rules.pop(owner, ())))

    def _new_namespace(self) -> NetworkNamespace:
        return self._cleanup.enter_context(contextlib.closing(NetworkNamespace()))

    async def _create(self, member: str, address: str) -> None:
        namespace = self._new_namespace()
        await self._router.ip(
            f"link add {member} type veth peer name eth0 netns {namespace.thread_id}",
            f"link set {member} up",
            f"route add {address}/32 dev {member}",
        )
        await namespace.ip(
            *("link set lo up", "link set eth0 up"),
            f"address add {address} peer {ROUTER} dev eth0",
            f"route add default via {ROUTER}",
        )
        link = self._directory / member
        link.unlink(missing_ok=True)
        link.symlink_to(namespace.path)
        self._cleanup.callback(link.unlink, missing_ok=True)
        self._hosts[member] = _Host(namespace, address)
        self.name_server.addresses[host_name(member)] = address

    def _accepted(
        self,
        member: str,
        address: tuple[str, int],
        tls: ssl.SSLContext | None,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        async def relay() -> None:
            with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
                inner = await self._hosts[member].namespace.call(_tcp_socket)
                cleanup.enter_context(inner)
                await asyncio.get_running_loop().sock_connect(inner, address)
                cleanup.pop_all()
                answers, upstream = await asyncio.open_connection(
                    sock=inner, ssl=tls, server_hostname=address[0] if tls else None
                )
                cleanup.callback(upstream.close)
                await asyncio.gather(_copy(reader, upstream), _copy(answers, writer))

        task = asyncio.create_task(relay())
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        task.add_done_callback(lambda _: writer.close())


def _tcp_socket() -> socket.socket:
    return socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, proto=socket.IPPROTO_TCP)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(RELAY_BYTES):
            writer.write(data)
            await writer.drain()
