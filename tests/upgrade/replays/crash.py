"""``python -m tests.upgrade.replays.crash DIRECTORY`` calls the probes, and exits like a crash.

It runs in the tree of an old release, and prints the results and states that this release had.
"""

import contextlib
import json
import os
import sqlite3
import sys

from consensus import Replica, __version__
from consensus.launcher.ports import free_addresses
from statemachines.sqlite import dbapi
from tests.upgrade.replays import probes


def main(directory):
    minor = int(__version__.split(".")[1])
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
    proxies = {name: replica.replicate(each) for name, each in probes.new_machines().items()}
    replica.start()
    outcomes = {}
    for name, first, last in probes.SCRIPT:
        if first <= minor <= last:
            try:
                outcomes[name] = getattr(proxies["Probes"], name)()
            except Exception:
                outcomes[name] = "failed"
    for name in "unreadable_returning", "refused_pragma":
        outcomes[name] = getattr(proxies["SqlProbes"], name)()
    with contextlib.suppress(sqlite3.IntegrityError):
        connection = dbapi.connect(proxies["SqlProbes"], isolation_level=None)
        connection.execute("INSERT OR FAIL INTO numbers VALUES (2), (2)")
    if minor >= 11:
        proxies["Queue"].push("job")
        claim = proxies["Queue"].claim("worker", 60_000)
        proxies["Queue"].fail_item(claim["id"], claim["receipt"])
    states = probes.states(lambda name, query, *args: getattr(proxies[name], query)(*args))
    print(json.dumps({"results": outcomes, "states": states}, indent=1), flush=True)
    os._exit(0)  # a clean shutdown would write a snapshot, and nothing would be replayed


if __name__ == "__main__":
    main(sys.argv[1])
