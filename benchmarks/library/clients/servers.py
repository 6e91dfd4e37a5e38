"""Starts three servers of each system on loopback."""

from __future__ import annotations

import abc
import importlib.util
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from benchmarks.common.figures import cpu_seconds, with_children
from benchmarks.common.interrupts import held_back
from benchmarks.common.machine import ROOT, first_line
from benchmarks.common.peers import SETUP_BIN
from benchmarks.common.processes import GroupFailed
from benchmarks.common.slownet import DELAYED_HOST
from benchmarks.common.slowsync import sync_delay_prefix
from benchmarks.library.clients.modes import SYNC_DELAY_MS, Mode
from benchmarks.library.clients.sessions import (
    DatabaseSession,
    Endpoint,
    MethodSession,
    PostgresSession,
    Session,
    ValkeySession,
    postgres_settings,
)
from consensus import SyncClient, __version__
from consensus.launcher.ports import HOST, free_ports
from consensus.launcher.processes import log_tail, stop_all

START_TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.1
NOBODY: Final = 65534
SEARCH_PATH: Final = os.pathsep.join(
    [f"{SETUP_BIN}/postgresql/bin", f"{SETUP_BIN}/valkey/bin", *os.get_exec_path()]
)


def forget_other_servers() -> None:
    """Remove the variables of the environment that are meant for the user's own servers."""
    for name in list(os.environ):
        if name.startswith(("PG", "RAFTYARD_SECRET")):  # PGHOSTADDR would select another server
            del os.environ[name]


class Servers(abc.ABC):
    """Three servers with their data in one directory. The first is the leader or primary.

    The servers listen on ``HOST``. All connections go to ``host``, which may add a delay.

    Args:
        count: the number of servers, if it is not three.
        tree: the directory with Raftyard's packages.
    """

    name: str
    session: type[Session]
    program: str
    driver: str
    stop_signal = signal.SIGKILL

    def __init__(self, directory: Path, mode: Mode, count: int = 3, tree: Path = ROOT) -> None:
        self.directory = directory
        self.ports = free_ports(count)
        self._tree = tree
        self.host = DELAYED_HOST if mode.has_delays else HOST
        secret = secrets.token_hex() if mode.has_secret else None
        self.endpoint = Endpoint(self.host, self.ports[0], secret, None)
        self._sync_delay_ms = SYNC_DELAY_MS if mode.has_delays else 0
        self._log = directory / "servers.log"
        self._processes: list[subprocess.Popen[bytes]] = []
        self._user: dict[str, Any] = {}
        self._cpu_s: list[dict[int, float]] = [{} for _ in self.ports]

    @classmethod
    def is_installed(cls) -> bool:
        """Whether the server's program and the Python client were found."""
        has_program = shutil.which(cls.program, path=SEARCH_PATH)
        return bool(has_program and importlib.util.find_spec(cls.driver))

    @classmethod
    def release(cls) -> str:
        """Return the name and the version of an installed system."""
        printed = first_line(str(shutil.which(cls.program, path=SEARCH_PATH)), "--version")
        version, *_ = re.findall(r"\d+\.[\d.]+|$", printed)
        return f"{cls.name} {version}"

    @abc.abstractmethod
    def start(self) -> None:
        """Return when writes are replicated."""

    def stop(self) -> None:
        stop_all(self._processes, self.stop_signal)

    @property
    def pids(self) -> list[int]:
        """The main process of each server."""
        return [process.pid for process in self._processes]

    def cpu_s(self) -> list[float]:
        """Return each server's CPU time. A child that has ended counts with its last known time."""
        for process, times_s in zip(self._processes, self._cpu_s, strict=True):
            for pid in with_children([process.pid]):
                with suppress(FileNotFoundError):
                    times_s[pid] = cpu_seconds([pid])
        return [sum(times_s.values()) for times_s in self._cpu_s]

    def restore_leader(self) -> None:
        """Make the first server the leader again, if the system has elections."""

    def _serve(self, *arguments: str, **variables: str) -> None:
        self._spawn(*sync_delay_prefix(self._sync_delay_ms), self.program, *arguments, **variables)

    def _spawn(self, *command: str, **variables: str) -> subprocess.Popen[bytes]:
        environment = {**os.environ, "PATH": SEARCH_PATH, "PYTHONPATH": str(self._tree)}
        environment |= variables
        environment["HOME"] = str(self.directory)  # libpq looks for certificates there
        with held_back(), self._log.open("ab") as log:
            try:
                process = subprocess.Popen(
                    command,
                    stdout=log,
                    stderr=log,
                    cwd=self.directory,
                    env=environment,
                    start_new_session=True,
                    **self._user,
                )
            except OSError as error:
                user = " as the user nobody" if self._user else ""
                raise GroupFailed(f"cannot run {command[0]}{user}: {error}") from None
            self._processes.append(process)
        return process

    def _run(self, *command: str, **variables: str) -> None:
        process = self._spawn(*command, **variables)
        if process.wait():
            raise GroupFailed(f"{command[0]} failed: {log_tail(self._log)}")
        self._processes.remove(process)

    def _wait_for[T](self, attempt: Callable[[], T]) -> T:
        deadline, problem = time.monotonic() + START_TIMEOUT_S, ""
        while time.monotonic() < deadline and all(each.poll() is None for each in self._processes):
            try:
                if result := attempt():
                    return result
            except Exception as error:  # each driver has its own classes
                problem = str(error)
            time.sleep(POLL_S)
        raise GroupFailed(f"{self.name} did not start: {problem}\n{log_tail(self._log)}")

    def _secret_file(self) -> Path:
        path = self.directory / "secret"
        path.touch(0o600)
        path.write_text(self.endpoint.secret or "")
        os.chown(path, self._user.get("user", -1), -1)
        return path

    def _create_certificate(self) -> tuple[str, str]:
        """Return the files of a new certificate, which clients then trust, and of its key."""
        certificate, key = f"{self.directory}/server.crt", f"{self.directory}/server.key"
        self._run(
            *("openssl", "req", "-x509", "-nodes", "-out", certificate, "-keyout", key),
            *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
            *("-subj", f"/CN={HOST}", "-addext", f"subjectAltName=IP:{HOST}"),
        )
        self.endpoint = self.endpoint._replace(certificate=certificate)
        return certificate, key


class Raftyard(Servers):
    """``raftyard serve`` with its default settings."""

    program = sys.executable
    driver = "consensus"
    machine: str

    @classmethod
    def release(cls) -> str:
        return f"Raftyard {__version__}"

    def start(self) -> None:
        peers = {f"m{index}": port for index, port in enumerate(free_ports(len(self.ports)))}
        members = ",".join(f"{name}=http://{self.host}:{port}" for name, port in peers.items())
        flags = ["--initial-cluster", members]
        if self.endpoint.secret:
            flags.append(f"--secret-file={self._secret_file()}")
        urls = [f"http://{HOST}:{port}" for port in self.ports]
        for name, url in zip(peers, urls, strict=True):
            own = [f"--listen-peer-urls=http://{HOST}:{peers[name]}", f"--listen-client-urls={url}"]
            self._serve(
                "-m", "consensus.cli", "serve", self.machine, f"--name={name}", *own, *flags
            )
        self.restore_leader()

    def restore_leader(self) -> None:
        urls = [f"http://{HOST}:{port}" for port in self.ports]
        with SyncClient(urls, secret=self.endpoint.secret) as client:
            self._wait_for(lambda: all("error" not in each for each in client.status().values()))
            self._wait_for(lambda: client.transfer_leadership("m0"))


class Methods(Raftyard):
    name = "methods"
    session = MethodSession
    machine = "benchmarks.library.clients.bank:Bank"


def methods_on(python: Path) -> type[Methods]:
    """Return ``Methods`` with members on another interpreter. The clients keep this one."""

    class OnOtherPython(Methods):
        name = f"methods, members on {first_line(str(python), '--version')}"
        program = str(python.absolute())

    return OnOtherPython


class Sql(Raftyard):
    name = "SQL"
    session = DatabaseSession
    machine = "statemachines:Database"


class Postgres(Servers):
    """A commit waits until the primary and one of two standbys have synced it."""

    name = "PostgreSQL"
    session = PostgresSession
    program = "postgres"
    driver = "psycopg"
    stop_signal = signal.SIGQUIT  # also ends its children, and frees its shared memory

    def start(self) -> None:
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            self._user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
            os.chown(self.directory, NOBODY, NOBODY)
        flags = ["-h", HOST, "-k", ""]
        if len(self.ports) > 1:
            flags.append("--synchronous_standby_names=ANY 1 (*)")
        access = ["--auth=trust"]
        if self.endpoint.secret:
            certificate, key = self._create_certificate()
            flags += ["--ssl=on", f"--ssl_cert_file={certificate}", f"--ssl_key_file={key}"]
            access = ["--auth=scram-sha-256", f"--pwfile={self._secret_file()}"]
        self._run("initdb", "-D", "primary", "-U", "bench", "--no-locale", "-E", "UTF8", *access)
        rules = self.directory / "primary/pg_hba.conf"
        rules.write_text(rules.read_text().replace(HOST, self.host))
        self._serve("-D", "primary", f"--port={self.ports[0]}", *flags)
        session = self._wait_for(lambda: PostgresSession(self.endpoint))
        primary = postgres_settings(self.endpoint)
        with session.cursor.connection:
            for port in self.ports[1:]:
                self._run("pg_basebackup", "-d", primary, "-D", str(port), "-R", "-c", "fast")
                self._serve("-D", str(port), f"--port={port}", *flags)
            standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
            self._wait_for(lambda: session.select(standbys) == len(self.ports) - 1)


class Valkey(Servers):
    """A primary and two replicas, which sync each write."""

    name = "Valkey"
    session = ValkeySession
    program = "valkey-server"
    driver = "valkey"
    stop_signal = signal.SIGTERM  # also ends a child that rewrites the log

    def start(self) -> None:
        flags = ["--bind", HOST, "--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        flags += ["--repl-diskless-sync-delay", "0", "--shutdown-on-sigterm", "now force"]
        flags += ["--protected-mode", "no"]  # some releases accept only 127.0.0.1 as local
        if secret := self.endpoint.secret:
            certificate, key = self._create_certificate()
            flags += ["--port", "0", "--requirepass", secret, "--primaryauth", secret]
            flags += ["--tls-cert-file", certificate, "--tls-key-file", key]
            flags += ["--tls-ca-cert-file", certificate, "--tls-auth-clients", "no"]
            flags += ["--tls-replication", "yes"]
        for port in self.ports:
            (self.directory / str(port)).mkdir()
            own = ["--dir", str(port), "--tls-port" if secret else "--port", str(port)]
            if port != self.endpoint.port:
                own += ["--replicaof", self.host, str(self.endpoint.port)]
            self._serve(*flags, *own)
        with self._wait_for(lambda: ValkeySession(self.endpoint)).client as client:
            self._wait_for(lambda: client.set("ready", 1) and client.waitaof(1, 2, 1000) == [1, 2])


SYSTEMS: Final = {each.name: each for each in (Methods, Sql, Postgres, Valkey)}
