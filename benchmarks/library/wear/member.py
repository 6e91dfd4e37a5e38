"""One member, which answers each line of its input with the inputs of its checkpoint rule.

Before each answer, it copies SQLite's write-ahead log to the database. That otherwise happens only
every 16 MB, so a measurement would include either none of this work, or that of earlier commands.

Arguments: "memory" or "sqlite", its number, its directory, its client address, and all peers.
"""

from __future__ import annotations

import json
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

from benchmarks.library.wear.machines import History, MemoryRows, SqliteRows
from consensus import Node, Replica
from consensus.member.durable import DurableGroupMachine
from statemachines import Locks


async def rule_inputs(node: Node) -> dict[str, Any]:
    machine = node.group.machine
    if not isinstance(machine, DurableGroupMachine):
        return {}
    return {"commands": machine._rule._commands(), "checkpoint": machine._rule._written.cost}


def main(kind: str, name: str, directory: str, client_address: str, *peers: str) -> None:
    members = {str(number): address for number, address in enumerate(peers)}
    replica = Replica(
        name, members, directory, client_address=client_address, election_timeout_ms=3000
    )
    replica.replicate(SqliteRows() if kind == "sqlite" else MemoryRows(), "rows")
    replica.replicate(History())
    replica.replicate(Locks())
    with replica:
        for _ in sys.stdin:
            for database in Path(directory).glob("machines/rows/state-*.sqlite"):
                with closing(sqlite3.connect(database)) as connection:
                    connection.execute("PRAGMA wal_checkpoint(PASSIVE)")
            print(json.dumps(replica._run(rule_inputs)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
