"""Starts a site in namespaces of its own, and runs cells of the matrix there."""

import contextlib
import json
import os
import subprocess
import sys

from chaos.cluster.namespaces import unavailable_reason
from tests.interop import unavailable
from tests.networks.names import in_namespaces
from tests.upgrade.releases import ROOT

CALLS = ["async_client", "sync_client", "sql_driver"]
LIBRARIES = [*CALLS, "client_operations", "kvstore_client"]
ENOUGH_S = 60
LARGE_BYTES = 400_000


@contextlib.contextmanager
def running_site(directory, clients, servers):
    """Yield a function that calls ``Site.cell``."""
    if reason := unavailable_reason():
        unavailable(f"network namespaces: {reason}")

    def cell(row, column, timeout_s=ENOUGH_S, size=1, **more):
        arguments = {"row": row, "column": column, "timeout_s": timeout_s, "size": size, **more}
        print(json.dumps(arguments), file=process.stdin, flush=True)
        outcome = json.loads(process.stdout.readline())
        print(outcome)
        return outcome

    # An old release has its own package ``tests``, so only the product is taken from its tree.
    for package in "consensus", "kvstore", "statemachines":
        (directory / package).symlink_to(clients.tree / package)
    with subprocess.Popen(
        in_namespaces(sys.executable, "-m", "tests.networks.site", directory, servers.tree),
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield cell


def assert_sent_once(outcome, size):
    assert outcome["error"] == ""
    assert size < outcome["uploaded_bytes"] < 1.4 * size  # HTTP adds a third for base64
