"""Each setup with etcd, with the ports and clients of Raftyard, and in the status.

All setups share four servers, and one time at which their certificates begin or end.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import time
from datetime import UTC, datetime
from pathlib import Path

import attrs
import pytest

from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.renewal import ROUNDING_S
from consensus.runtime.security.tls import client_context, presenting_context, server_context
from kvstore.server.tls.restrictions import Restrictions
from tests.certificates import DAY, handshake
from tests.clusters import Cluster, Program
from tests.interop import require_etcd
from tests.pki.issuing import leaf, revocation_list, write_files
from tests.pki.setups import ENDS, STAYS, UNTRUSTED, all_setups, ca
from tests.pki.sides import Visitor, etcdctl, is_accepted_by, kvstore_client, library_client

COMPATIBILITY = Path(__file__).parents[2] / "docs/kvstore/COMPATIBILITY.md"
TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
GRPC_DIFFERS = {
    ("an issuer before its renewal", "kvstore_client", True),
    ("a key that only encrypts", "kvstore_client", False),
}
"""gRPC takes the first issuer that a server sends, also if it has expired. It demands
``digitalSignature`` also of a server."""
LIVES_S = (35, 120, 360)
"""How far ahead the table's time is. A host that is too slow for one value uses the next."""


class Table:
    """The files of all setups, and a member's view of each."""

    def __init__(self, directory: Path, time_s: int, part: slice = slice(None)) -> None:
        self.setups = all_setups(datetime.fromtimestamp(time_s, UTC))[part]
        self.root = ca()
        directory.mkdir(exist_ok=True)
        self.crl = directory / "revoked.crl"
        """The servers' list, which they read for each connection."""
        self.publish(b"")
        self.files, self.members = {}, {}
        for number, setup in enumerate(self.setups):
            files = write_files(directory / str(number), setup.shown, setup.trusted)
            if setup.crl:
                crl = files.cert.with_name("revoked.crl")
                crl.write_bytes(setup.crl)
                check = Restrictions("peer", (), (), crl, files.trusted_ca)
                files = attrs.evolve(files, check=check)
            self.files[setup.name] = files

    def publish(self, crl: bytes) -> None:
        written = self.crl.with_suffix(".new")
        written.write_bytes(crl or revocation_list(self.root, []))
        written.replace(self.crl)

    def wrong_statuses(self, setups, *, after: bool) -> list[str]:
        wrong = []
        for setup in setups:
            if not after:
                self.members[setup.name] = Certificates(peers=self.files[setup.name])
            member = self.members[setup.name]
            member.reload()
            problems = member.problems()
            works = all(setup.accepts(role, after=after) for role in ("server", "client"))
            if any(not each.is_warning for each in problems):
                found = "error"
            else:
                found = " ".join(sorted({each.code for each in problems}))
            if setup.result is UNTRUSTED:
                expected = "certificate-unusable"
            elif not works:
                expected = "error"
            else:
                expected = "certificate-expiring" if setup.result in (STAYS, ENDS) else ""
            if found != expected:
                wrong.append(f"{setup.name}: the status is {problems}, not {expected!r}")
        return wrong


class Servers(contextlib.ExitStack):
    """etcd, kvstore with and without a revocation list, and the library. They trust all setups."""

    def start(self, directory: Path, table: Table) -> None:
        trusted = dict.fromkeys(each for setup in table.setups for each in setup.trusted)
        files = write_files(directory / "own", [leaf(table.root)], [table.root, *trusted])
        given = dict(zip(("cert", "key", "trusted-ca"), files.paths, strict=True))
        flags = [f"--{port}{name}-file={given[name]}" for port in ("", "peer-") for name in given]
        revoking = [*flags, f"--client-crl-file={table.crl}", f"--peer-crl-file={table.crl}"]
        programs = {
            "etcd": (Program("etcd", (require_etcd(),)), revoking, "/version"),
            "kvstore": (Program.kvstore(), flags, "/version"),
            "revoking kvstore": (Program.kvstore(), revoking, "/version"),
            "library": (Program.serve("statemachines:Counter"), flags, "/livez"),
        }
        self.ports, clusters = {}, []
        for name, (program, own_flags, path) in programs.items():
            cluster = Cluster(program, directory / name.replace(" ", "-"), 1, own_flags)
            cluster.peer_scheme, cluster.tls = "https", client_context(files)
            (member,) = cluster.members
            self.callback(cluster.stop)
            cluster.launch(member)
            clusters.append(cluster)
            self.ports[f"{name}, client port"] = (member.client, path)
            self.ports[f"{name}, peer port"] = (member.peer, path if name == "etcd" else "")
        for cluster in clusters:
            cluster.wait_ready()


class Comparison:
    """Collects the results that differ from the table."""

    def __init__(self, table: Table, servers: Servers) -> None:
        self.table, self.servers = table, servers
        self.wrong: list[str] = []
        self.resumed: set[tuple[str, str]] = set()
        self._visitors = {}

    async def check(self, setups, *, after: bool) -> None:
        self.wrong += self.table.wrong_statuses(setups, after=after)
        for setup in setups:
            self.table.publish(setup.crl)
            clients = [] if setup.crl else [library_client, kvstore_client]
            if clients and (setup.only_for or setup.difference):
                clients.append(etcdctl)  # it starts slowly, and Go verifies both roles alike
            visitors = self._visitors_of(setup).items()
            await asyncio.gather(
                *(self._serve(setup, client, after) for client in clients),
                *(asyncio.to_thread(self._visit, setup, *each, after) for each in visitors),
            )

    async def _serve(self, setup, client, after: bool) -> None:
        is_accepted = await is_accepted_by(client, self.table.files[setup.name])
        self._note(setup, "server", client.__name__, is_accepted, after)

    def _visit(self, setup, side: tuple[str, str], visitor: Visitor, after: bool) -> None:
        for _ in range(2 if setup.result is ENDS and not after else 1):
            self._note(setup, "client", ", ".join(side), visitor.is_accepted(), after)
            if visitor.has_resumed:
                self.resumed.add(side)

    def _visitors_of(self, setup) -> dict[tuple[str, str], Visitor]:
        if setup.name in self._visitors:
            return self._visitors[setup.name]
        visitors = self._visitors[setup.name] = {}
        for port, (address, path) in self.servers.ports.items():
            if setup.crl and not port.startswith(("etcd", "revoking")):
                continue
            if port.startswith("revoking") and not (setup.crl or setup.result is ENDS):
                continue
            arguments = (address, path, self.table.files[setup.name])
            visitors[port, "TLS 1.3"] = Visitor(*arguments, TLS_1_3)
            if setup.result is ENDS:
                visitors[port, "TLS 1.2"] = Visitor(*arguments, TLS_1_2)
                visitors[port, "no tickets"] = Visitor(*arguments, TLS_1_2).without_tickets()
        return visitors

    def _note(self, setup, role: str, side: str, is_accepted: bool, after: bool) -> None:
        expected = setup.accepts(role, after=after)
        if setup.difference and side.startswith("etcd") and role != setup.only_for:
            expected = not expected
        if (setup.name, side, after) in GRPC_DIFFERS:
            return
        if is_accepted != expected:
            verb = "accepts" if is_accepted else "refuses"
            self.wrong.append(f"{setup.name}: {side} {verb} it {'after' if after else 'before'}")


async def compare(directory: Path, life_s: int) -> Comparison | None:
    """Return None if the time has passed during the checks that must precede it."""
    time_s = int(time.time()) + life_s
    table = Table(directory, time_s)
    timed = [setup for setup in table.setups if setup.is_timed]
    with Servers() as servers:
        servers.start(directory, table)
        comparison = Comparison(table, servers)
        await comparison.check(timed, after=False)
        if time.time() > time_s - 1:
            return None
        await comparison.check([each for each in table.setups if not each.is_timed], after=False)
        await asyncio.sleep(time_s + ROUNDING_S - time.time())
        await comparison.check(timed, after=True)
    return comparison


@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_ports_clients_and_the_status_agree_with_etcd_before_and_after_an_expiry(tmp_path):
    for life_s in LIVES_S:
        if comparison := await compare(tmp_path / str(life_s), life_s):
            break
    assert comparison is not None
    assert not comparison.wrong, "\n".join(comparison.wrong)
    for server in ("etcd", "kvstore", "library"):
        assert {(f"{server}, client port", f"TLS 1.{n}") for n in (2, 3)} <= comparison.resumed
    assert ("kvstore, client port", "no tickets") in comparison.resumed


@pytest.mark.slow_variants
@pytest.mark.parametrize("first", range(5))
def test_handshakes_and_the_status_have_the_results_of_the_table(tmp_path, first):
    """This runs without etcd, and so with each release of Python and of OpenSSL."""
    table = Table(tmp_path, int(time.time() + 2 * DAY.total_seconds()), slice(first, None, 5))
    assert not table.wrong_statuses(table.setups, after=False)
    for setup in table.setups:
        files = table.files[setup.name]
        sides = {
            "client": (server_context(files), presenting_context(ssl.PROTOCOL_TLS_CLIENT, files)),
            "server": (presenting_context(ssl.PROTOCOL_TLS_SERVER, files), client_context(files)),
        }
        for role, contexts in sides.items():
            try:
                is_accepted = bool(handshake(*contexts))
            except ssl.SSLCertVerificationError as error:
                is_accepted = False
                assert setup.advice.format(role=role) in error.verify_message, setup.name
                names_serial = "old serial number" in error.verify_message
                assert names_serial == ("serial number" in setup.advice), setup.name
            assert is_accepted == setup.accepts(role, after=False), (setup.name, role)


def test_the_manual_lists_each_difference():
    text = COMPATIBILITY.read_text(encoding="utf-8")
    differences = [setup.difference for setup in all_setups(datetime.now(UTC))]
    assert not [words for words in differences if words not in text]
