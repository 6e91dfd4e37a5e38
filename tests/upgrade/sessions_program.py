"""``python sessions_program.py DIRECTORY``, with release 0.12 on the path: use sessions.

``tests/upgrade/stored/sessions-1.tar.xz`` has the result. Each member repeats commands before and
after a snapshot. The process then exits without stopping any member.
"""

import asyncio
import os
import sys
from pathlib import Path

from consensus import MachineSet, MethodMachine, Node, Replica, command, query
from consensus.engines.native import NativeEngine
from consensus.engines.pysyncobj import PySyncObjEngine
from statemachines import Counter, Locks, SqliteMachine


class Tally(MethodMachine):
    def __init__(self):
        self.amounts = []

    @command
    def add(self, amount: int) -> int:
        self.amounts.append(amount)
        return len(self.amounts)

    @query
    def read(self) -> list:
        return self.amounts


class Notes(SqliteMachine):
    migrations = ("CREATE TABLE notes (text TEXT)",)

    @command
    def add(self, text: str) -> None:
        self.db.execute("INSERT INTO notes VALUES (?)", (text,))

    @query
    def read(self) -> list:
        return [text for (text,) in self.db.execute("SELECT text FROM notes")]


def write_bare(directory):
    """Write a ``Tally`` with the amounts 1 to 3 for each engine, and a set inside sessions."""
    from statemachines.sessions import encode_open, encode_plain, encode_run

    from statemachines import SessionMachine

    async def add(node, prefix=b""):
        await node.start()
        session = (await node.propose(encode_open(), 30)).result["session"]
        for amounts in (1, 1), (1, 2, 1, 2):
            await node.engine.save_snapshot()
            for amount in amounts:
                await node.propose(encode_run(session, amount, 1, prefix + add_call(amount)))
        await node.propose(encode_plain(prefix + add_call(3)))

    async def write():
        for port, (name, engine) in enumerate(ENGINES.items(), 46201):
            members = {"a": f"127.0.0.1:{port}"}
            await add(Node(SessionMachine(Tally()), engine("a", members, directory / name)))
        engine = NativeEngine("a", {"a": "127.0.0.1:46203"}, directory / "around-set")
        await add(Node(SessionMachine(MachineSet(tally=Tally(), n=Counter())), engine), b"tally ")
        await asyncio.sleep(1)
        os._exit(0)

    asyncio.run(write())


def write_replica(directory):
    """Write a set. Its backup has the amounts 1 and 2, and its log goes on to 3."""
    from statemachines.sessions import encode_open, encode_plain, encode_run

    from statemachines import SessionMachine

    replica = Replica("a", {"a": "127.0.0.1:46204"}, directory / "set")
    tally = replica.replicate(SessionMachine(Tally()), "tally")
    locks = replica.replicate(SessionMachine(Locks()), "locks")
    counter, notes = replica.replicate(Counter(), "n"), replica.replicate(Notes(), "notes")
    replica.start()
    session = tally.propose(encode_open()).result["session"]
    for amount in (1, 2, 1):
        tally.propose(encode_run(session, amount, 1, add_call(amount)))
    locks.propose(encode_plain(Locks.encode("acquire", name="l", owner="ada", ttl_ms=3_600_000)))
    counter.add(7)
    notes.add("kept")
    replica.backup(directory / "set.backup")
    replica.save_snapshot()
    for amount in (2, 3, 1, 3):
        tally.propose(encode_run(session, amount, 1, add_call(amount)))


def add_call(amount):
    return Tally.encode("add", amount=amount)


ENGINES = {"native": NativeEngine, "pysyncobj": PySyncObjEngine}

if __name__ == "__main__":
    write_replica(Path(sys.argv[1]))
    write_bare(Path(sys.argv[1]))
