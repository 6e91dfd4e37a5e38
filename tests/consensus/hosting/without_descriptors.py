"""Takes all file descriptors away from a group, at each place where it opens or lists something.

    python -m tests.consensus.hosting.without_descriptors memory|sqlite|kvstore DIRECTORY [SECONDS]

An audit hook sees each attempt before its system call. If the attempt has a new call stack, the
hook lowers RLIMIT_NOFILE for a while, so the kernel rejects that attempt and those of all other
threads. SQLite and LMDB open several files in one call, so their calls also get one and two free
descriptors. Rounds of writes, snapshots and transfers repeat until a round finds no new place.
Prints the places and the errors in the log as JSON.
"""

import contextlib
import itertools
import json
import logging
import os
import resource
import sys
import threading
import time
from base64 import b64decode, b64encode
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from unittest import mock

import lmdb

from consensus import ConsensusError, Replica
from consensus.engines.native.snapshots.outgoing import OutgoingSnapshots
from consensus.errors import Halted, ReadFailed
from consensus.launcher.ports import ReservedPorts
from consensus.storage import wal
from kvstore.embed import EmbeddedCluster
from kvstore.server.member import Server
from statemachines.sqlite.store import store
from tests.consensus.hosting.pairs import InMemory, InSqlite

ROOT = str(Path(__file__).parents[3])
LIMITS = resource.getrlimit(resource.RLIMIT_NOFILE)
OPENING = ("open", "os.listdir", "os.scandir", "socket.__new__", "sqlite3.connect", "lmdb.open")
EXPECTED = {
    "memory": {"prune"},
    "sqlite": {"write_checkpoint", "_copy_log", "snapshot", "_prepare_received"},
    "kvstore": {"_open_environment", "replace_database"},
}
EXPECTED_OF_ALL = {"_add_segment", "reset", "writer", "finish", "verify_received", "contents"}
"""Functions that must have met a shortage. A round misses a place during another shortage."""
SNAPSHOT_ENTRIES = 5
TIMEOUT_S = 240


class Shortages:
    def __init__(self, duration_s):
        self.duration_s = duration_s
        self.places = set()
        self.is_armed = False
        self._lasting = threading.Lock()

    def audit(self, event, _):
        if self.is_armed and event in OPENING and self._lasting.acquire(False):
            stack = tuple(own_frames(sys._getframe(1)))
            counts = range(3 if event in ("sqlite3.connect", "lmdb.open") else 1)
            new = [free for free in counts if (event, free, stack) not in self.places]
            if self.is_armed and new and stack and "_can_open" not in stack[0]:
                self.places.add((event, new[0], stack))
                leave_free(new[0])
                threading.Timer(self.duration_s, self._end).start()
            else:
                self._lasting.release()

    def _end(self):
        resource.setrlimit(resource.RLIMIT_NOFILE, LIMITS)
        time.sleep(0.15)  # for those that wait
        self._lasting.release()

    @contextlib.contextmanager
    def disarmed(self):
        self.is_armed = False
        try:
            with self._lasting:
                yield
        finally:
            self.is_armed = True


def own_frames(frame):
    while frame is not None:
        name = frame.f_code.co_filename
        if name.startswith(ROOT) and name != __file__ and "site-packages" not in name:
            yield f"{Path(name).name}:{frame.f_code.co_name}:{frame.f_lineno}"
        frame = frame.f_back


def leave_free(count):
    """Without a free descriptor, even one that is closed later cannot be used again."""
    lowest = [os.dup(1) for _ in range(count)]
    for each in lowest:
        os.close(each)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(lowest, default=2) + 1, LIMITS[1]))


class Replicas:
    """Three embedded members. The last one is stopped and started."""

    errors = ConsensusError

    def __init__(self, machine, directory):
        self.machine, self.directory, self.ports = machine, directory, ReservedPorts()
        self.addresses = {name: self.ports.reserve() for name in "abc"}
        self.replicas, self.proxies = {}, {}
        for name in self.addresses:
            self.start(name)

    def start(self, name="c"):
        replica = self.replicas[name] = Replica(
            name, self.addresses, self.directory / name, snapshot_entries=SNAPSHOT_ENTRIES
        )
        self.proxies[name] = replica.replicate(self.machine())
        replica.start()

    def stop(self, name="c"):
        self.replicas[name].stop()

    def put(self, key, value):
        self.proxies["a"].put(key, value)

    def close(self):
        for name in self.addresses:
            self.stop(name)

    def compact(self):
        for name in "ab":
            time.sleep(0.3)  # for a checkpoint
            self.replicas[name].save_snapshot()

    def values(self, key):
        for replica in self.replicas.values():
            replica.report()
        return [proxy.get(key) for proxy in self.proxies.values()]


class Kvstore:
    """The same for kvstore. It is called through HTTP, because gRPC's client is not under test."""

    errors = (OSError, HTTPException)

    def __init__(self):
        self.cluster = EmbeddedCluster(snapshot_count=SNAPSHOT_ENTRIES)
        self.cluster.start()
        self.put("first", "use")
        self.close = self.cluster.stop

    def compact(self):
        time.sleep(1)  # for a commit of LMDB

    def start(self):
        """Return when the member has opened its files and waits for the leader."""
        started, publish = threading.Event(), Server._publish

        def note_start(*args, **options):
            started.set()
            return publish(*args, **options)

        with mock.patch.object(Server, "_publish", note_start):
            self.cluster.members[2].start(wait=False)
            assert started.wait(TIMEOUT_S)

    def stop(self):
        self.cluster.members[2].stop()

    def put(self, key, value):
        self._post(self.cluster.members[0], "put", key=key, value=value)

    def values(self, key):
        self.cluster.wait_ready()
        found = [self._post(each, "range", key=key).get("kvs") for each in self.cluster.members]
        return [pairs and b64decode(pairs[0]["value"]).decode() for pairs in found]

    @staticmethod
    def _post(member, method, **fields):
        body = json.dumps({name: b64encode(it.encode()).decode() for name, it in fields.items()})
        with contextlib.closing(HTTPConnection(member.host, member.port, TIMEOUT_S)) as connection:
            connection.request("POST", f"/v3/kv/{method}", body)
            if (response := connection.getresponse()).status != 200:
                raise HTTPException(response.read())
            return json.load(response)


class Errors(logging.Handler):
    def __init__(self):
        super().__init__(logging.ERROR)
        self.lines = []

    def emit(self, record):
        self.lines.append(self.format(record))


def main(kind, directory, duration_s="0.15"):
    errors, shortages = Errors(), Shortages(float(duration_s))
    handlers = [errors, logging.StreamHandler()]
    logging.basicConfig(handlers=handlers, level=logging.INFO, format="%(asctime)s %(message)s")
    wal.FIRST_SEGMENTS_BYTES.update(dict.fromkeys(range(1, 1000), 128 * 1024))
    store.CHECKPOINT_FRAMES = 50
    open_lmdb, open_snapshot, sent = lmdb.open, OutgoingSnapshots.open, []

    def audited_open(*args, **options):
        sys.audit("lmdb.open")
        return open_lmdb(*args, **options)

    def send_if_armed(self, peer):
        if not shortages.is_armed:  # the receiver is starting
            raise ReadFailed("not yet")
        sent.append(peer)
        return open_snapshot(self, peer)

    def repeat(call, *arguments):
        ends_s = time.monotonic() + TIMEOUT_S + 100 * shortages.duration_s
        while True:
            try:
                return call(*arguments)
            except Halted:
                raise
            except group.errors:
                if errors.lines or time.monotonic() > ends_s:
                    raise
                time.sleep(0.05)

    shortages.is_armed = True
    lmdb.open, OutgoingSnapshots.open = audited_open, send_if_armed
    machines = {"memory": InMemory, "sqlite": InSqlite}
    group = Kvstore() if kind == "kvstore" else Replicas(machines[kind], Path(directory))
    repeat(group.values, "first")
    sys.addaudithook(shortages.audit)
    for number in itertools.count():
        known, value = len(shortages.places), f"{number:10}" * 1000
        with shortages.disarmed():
            group.stop()
        for key in range(4 * SNAPSHOT_ENTRIES):
            repeat(group.put, str(key), value)
        repeat(group.compact)
        with shortages.disarmed():
            sent.clear()
            group.start()
        assert repeat(group.values, str(key)) == [value] * 3
        logging.info("round %d: %d places", number, len(shortages.places))
        reached = {frame.split(":")[1] for *_, stack in list(shortages.places) for frame in stack}
        missing = (EXPECTED[kind] | EXPECTED_OF_ALL) - reached
        if sent and not missing and len(shortages.places) == known:
            break
        assert number < 100, missing
    with shortages.disarmed():
        print(json.dumps({"places": list(shortages.places), "errors": errors.lines}), flush=True)
        group.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
