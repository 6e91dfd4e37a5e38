"""Web services with a defect in an error path. The base class of each is its correct twin.

``python -m tests.chaos.oracle.services CLASS ADDRESS MEMBERS DIRECTORY PORT`` runs one member.
"""

import collections
import contextlib
import http.server
import json
import math
import queue
import sys
import threading
import time
import uuid
from concurrent.futures import Future
from pathlib import Path

from consensus import ConsensusError, MethodMachine, Replica, command, query, with_options


class Totals(MethodMachine):
    def __init__(self) -> None:
        self.totals: dict[str, int] = {}

    @command
    def add(self, name: str, amount: int) -> None:
        self.totals[name] = self.totals.get(name, 0) + amount

    @query
    def read(self, name: str) -> int:
        return self.totals.get(name, 0)


class Rejected(Exception):
    """Status 409, which promises that the call was not applied."""


class Plain:
    """It keeps the library's default timeout."""

    timeout_s = None

    def __init__(self, replica, totals, directory):
        self.replica = replica
        self.totals = with_options(totals, timeout_s=self.timeout_s) if self.timeout_s else totals
        self.directory = directory
        self.start()

    def start(self):
        pass

    def add(self, name, amount):
        self.totals.add(name, amount)

    def read(self, name):
        return self.totals.read(name)


class IgnoredLateError(Plain):
    def add(self, name, amount):
        with contextlib.suppress(ConsensusError):
            super().add(name, amount)


class Quick(Plain):
    timeout_s = 2


class IgnoredError(Quick):
    def add(self, name, amount):
        with contextlib.suppress(ConsensusError):
            super().add(name, amount)


class SecondRead(Plain):
    """After the default timeout, a read has a second, short attempt."""

    consistency = "linearizable"

    def read(self, name):
        try:
            return super().read(name)
        except ConsensusError:
            return with_options(self.totals, consistency=self.consistency, timeout_s=1).read(name)


class LocalFallback(SecondRead):
    consistency = "serializable"


class Cache(Quick):
    def start(self):
        self.cache = {}

    def read(self, name):
        try:
            total = self.cache[name] = super().read(name)
        except ConsensusError:
            return self.fall_back(self.cache.get(name, 0))
        return total

    def fall_back(self, total):
        raise TimeoutError(f"the last known total is {total}")


class CacheFallback(Cache):
    def fall_back(self, total):
        return total


class TimeoutAsRefusal(Quick):
    def add(self, name, amount):
        try:
            super().add(name, amount)
        except ConsensusError:
            raise Rejected from None


class LateTimeoutAsRefusal(Plain):
    def add(self, name, amount):
        try:
            super().add(name, amount)
        except ConsensusError:
            raise Rejected from None


class Retry(Quick):
    """The first attempt has ended when the second begins."""

    def add(self, name, amount):
        add = self.proxy_for_request().add
        try:
            add(name, amount)
        except ConsensusError:
            add(name, amount)

    def proxy_for_request(self):
        return with_options(self.totals, idempotency_key=str(uuid.uuid4()))


class RetryWithoutKey(Retry):
    def proxy_for_request(self):
        return self.totals


class LeaderReadsLocally(Quick):
    def read(self, name):
        if self.replica.status().engine.role.value == "leader":
            return with_options(self.totals, consistency="serializable").read(name)
        return super().read(name)


class Breaker(Quick):
    open_s = 3
    closes_at = 0

    def add(self, name, amount):
        if time.monotonic() < self.closes_at:
            raise TimeoutError("the circuit breaker is open")
        try:
            super().add(name, amount)
        except ConsensusError:
            self.closes_at = time.monotonic() + self.open_s
            raise


class BreakerStaysOpen(Breaker):
    open_s = math.inf


class Locked(Plain):
    def start(self):
        self.lock = threading.Lock()

    def add(self, name, amount):
        with self.lock:
            self.totals.add(name, amount)


class LockNotReleased(Locked):
    def add(self, name, amount):
        self.lock.acquire()
        self.totals.add(name, amount)
        self.lock.release()


class Reserving(Quick):
    """Calls with the same name exclude each other."""

    def start(self):
        self.locks = collections.defaultdict(threading.Lock)
        self.has_failed = False

    def add(self, name, amount):
        if not self.locks[name].acquire(timeout=0.5):
            raise TimeoutError("the name is reserved")
        try:
            super().add(name, amount)
        except ConsensusError:
            self.release_after_error(name)
            raise
        self.locks[name].release()

    def release_after_error(self, name):
        self.locks[name].release()


class KeyStaysReserved(Reserving):
    """Only the name of the first error stays reserved, so the method works for other names."""

    def release_after_error(self, name):
        if self.has_failed:
            super().release_after_error(name)
        self.has_failed = True


class Writer(Quick):
    """One thread sends all commands."""

    survives = (ConsensusError,)

    def start(self):
        self.jobs = queue.SimpleQueue()
        threading.Thread(target=self.write, daemon=True).start()

    def write(self):
        for result, arguments in iter(self.jobs.get, None):
            try:
                result.set_result(self.totals.add(*arguments))
            except self.survives as error:
                result.set_exception(error)

    def add(self, name, amount):
        result = Future()
        self.jobs.put((result, (name, amount)))
        result.result(3)


class WriterDies(Writer):
    survives = (KeyError,)


class Setup(Quick):
    may_exist = True

    def start(self):
        with contextlib.suppress(FileExistsError):
            (self.directory / "uploads").mkdir(exist_ok=self.may_exist)
            self.reader = self.totals.read

    def read(self, name):
        return self.reader(name)


class SetupOnlyOnce(Setup):
    may_exist = False


class Several(SetupOnlyOnce):
    """Each name has its own method and defect, so that one cell can show them all."""

    def start(self):
        super().start()
        parts = (self.replica, self.totals, self.directory)
        self.ignore = IgnoredError(*parts).add
        self.refuse = TimeoutAsRefusal(*parts).add
        self.retry = RetryWithoutKey(*parts).add
        self.peek = LeaderReadsLocally(*parts).read


DEFECTS = {
    "ignored-error": IgnoredError,
    "ignored-late-error": IgnoredLateError,
    "local-fallback": LocalFallback,
    "cache-fallback": CacheFallback,
    "timeout-as-refusal": TimeoutAsRefusal,
    "late-timeout-as-refusal": LateTimeoutAsRefusal,
    "retry-without-key": RetryWithoutKey,
    "leader-reads-locally": LeaderReadsLocally,
    "breaker-stays-open": BreakerStaysOpen,
    "lock-not-released": LockNotReleased,
    "key-stays-reserved": KeyStaysReserved,
    "writer-dies": WriterDies,
    "setup-only-once": SetupOnlyOnce,
}


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 64


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        arguments = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            status, result = 200, getattr(self.server.service, self.path[1:])(**arguments)
        except Rejected:
            status, result = 409, None
        except (ConsensusError, TimeoutError) as error:
            status, result = 503, repr(error)
        except Exception as error:
            status, result = 500, repr(error)
        body = json.dumps(result).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main(name, address, members, directory, port):
    replica = Replica(address, members.split(","), Path(directory, "replica"))
    totals = replica.replicate(Totals())
    with replica, Server(("127.0.0.1", int(port)), Handler) as server:
        server.service = globals()[name](replica, totals, Path(directory))
        server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
