"""A customer's site in private namespaces: two servers, a name server, and clients behind a link.

The process reads the arguments of ``Site.cell`` as lines of JSON, and prints each outcome.
"""

import itertools
import json
import ssl
import sys
import time
import traceback
from contextlib import ExitStack, closing
from pathlib import Path

import attrs

from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from kvstore.launcher import Program as KvstoreProgram
from statemachines import Database
from tests.certificates import Authority
from tests.networks import clients
from tests.networks.links import SlowLink
from tests.networks.names import NameServer

ROUND_TRIP_S = 0.3
UPLINK_BYTES_PER_S = 125_000
LOOKUP_S = 3.2
"""Longer than any default for one attempt to connect."""


class Site(ExitStack):
    """``tree`` is the release of the servers. The clients have the release of this process."""

    def __init__(self, directory, tree):
        super().__init__()
        self._names = NameServer(directory)
        self._numbers = itertools.count()
        authority = Authority(directory)
        self._cacert = str(authority.file)
        cert, key = authority.sign("server", hosts=("*.site.test", "127.0.0.1"))
        flags = f"--cert-file={cert}", f"--key-file={key}"
        programs = Program.serve("statemachines:Database"), KvstoreProgram.kvstore()
        self._library, self._kvstore = clusters = [
            Cluster(attrs.evolve(it, directory=tree), directory / "data" / it.name, 1, flags)
            for it in programs
        ]
        for cluster in clusters:
            cluster.tls = ssl.create_default_context(cafile=self._cacert)
            self.enter_context(cluster)
        with SyncClient(self._library.endpoints, cacert=self._cacert) as client:
            proxy(client, Database, timeout_s=60).execute(clients.TABLE)

    def cell(self, row, column, timeout_s, size, endpoints=3):
        """Send ``size`` bytes. Each endpoint has a new name, and leads to the same server."""
        (server,) = (self._kvstore if row.startswith("kv") else self._library).endpoints
        self._names.delay_s, error = 0.0, ""
        with closing(SlowLink()) as link:
            ports = [link.add(server) for _ in range(endpoints)]
            named = [f"host{next(self._numbers)}.site.test:{port}" for port in ports]
            with getattr(clients, row)(named, self._cacert, timeout_s) as send:
                self._prepare(column, link, ports, send)
                began_s, before = time.monotonic(), link.uploaded_bytes
                try:
                    send("x" * size)
                except Exception as failure:
                    error = str(failure) or traceback.format_exc()
                return {
                    "error": error,
                    "uploaded_bytes": link.uploaded_bytes - before,
                    "seconds": time.monotonic() - began_s,
                }

    def _prepare(self, column, link, ports, send):
        match column:
            case "distance":
                link.round_trip_s = ROUND_TRIP_S
            case "moon":
                link.round_trip_s = 10 * ROUND_TRIP_S
            case "uplink":
                link.uplink_bytes_per_s = UPLINK_BYTES_PER_S
            case "slow lookups":
                self._names.delay_s = LOOKUP_S
            case "uplink and slow lookups":
                link.uplink_bytes_per_s, self._names.delay_s = UPLINK_BYTES_PER_S, LOOKUP_S
            case "no lookups":
                self._names.delay_s = None
            case "lookups stop":
                send("x")
                self._names.delay_s = None
                link.disconnect()
            case "lookups and a member stop":
                send("x")
                time.sleep(0.5)  # for the lookups in the background, which no interface shows
                self._names.delay_s = None
                link.frozen.add(ports[0])
                link.disconnect()
            case _:
                assert column == "fast"


if __name__ == "__main__":
    with Site(*map(Path, sys.argv[1:])) as site:
        for line in sys.stdin:
            print(json.dumps(site.cell(**json.loads(line))), flush=True)
