"""Starts three web servers, each with a member or with a pool of connections to PostgreSQL."""

from __future__ import annotations

import os
import secrets
import sys
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.common.machine import ROOT
from benchmarks.library.clients.modes import Mode
from benchmarks.library.clients.servers import Postgres, Servers
from benchmarks.library.clients.sessions import PostgresSession
from benchmarks.library.product.client import ask, get, post
from consensus.launcher.ports import HOST, free_ports

_CREATE: Final = (
    "import sys; from consensus import Replica; "
    "Replica.create(sys.argv[1], sys.argv[2], join=sys.argv[3] or None)"
)


class WebServers(Servers):
    """uvicorn as the guide installs it, which is without uvloop and httptools."""

    program = sys.executable
    tree = ROOT
    """Has the packages of Raftyard. The example is always that of this checkout."""

    def _python_path(self) -> str:
        folders = self.tree, ROOT, ROOT / "examples/shop", ROOT / "examples/product"
        return os.pathsep.join(map(str, folders))

    def _serve_app(self, module: str, port: int, **variables: str) -> None:
        flags = f"--host={HOST}", f"--port={port}", "--loop=asyncio", "--http=h11", "--workers=1"
        app = f"benchmarks.library.product.{module}:app"
        self._serve("-m", "uvicorn", app, "--no-access-log", *flags, **variables)

    def _wait_for_answer(self, port: int, request: bytes) -> None:
        self._wait_for(lambda: [ask(port, request)])


class ProductServers(WebServers):
    """The product example, installed as in its guide."""

    def __init__(self, directory: Path, mode: Mode, name: str, tree: Path) -> None:
        super().__init__(directory, mode)
        self.name, self.tree = name, tree.resolve()

    def start(self) -> None:
        free, secret = free_ports(6), secrets.token_hex()
        peers, client_ports = free[:3], free[3:]
        for port, peer, client_port in zip(self.ports, peers, client_ports, strict=True):
            variables = {
                "PYTHONPATH": self._python_path(),
                "SHOP_HOME": str(self.directory / str(port)),
                # The others connect through an address that adds a delay.
                "SHOP_LISTEN": f"{HOST}:{peer}",
                "SHOP_CLIENT_PORT": str(client_port),
                "RAFTYARD_SECRET": secret,
                "SHOP_ADDRESS": "",
                "SHOP_MEMBERS": "",
            }
            join = "" if peer == peers[0] else f"{self.host}:{peers[0]}"
            create = f"{variables['SHOP_HOME']}/data", f"{self.host}:{peer}", join
            self._run(self.program, "-c", _CREATE, *create, **variables)
            self._serve_app("member_app", port, **variables)
        for port in self.ports:
            self._wait_for(partial(ask, port, get("/bench/tolerated-failures")))
            self._wait_for_answer(port, get("/health/serving"))

    def restore_leader(self) -> None:
        self._wait_for_answer(self.ports[0], post("/bench/lead"))


class PostgresWebServers(WebServers):
    """The same API on a primary with two standbys, which count towards the CPU time."""

    name = Postgres.name
    driver = "asyncpg"

    def __init__(self, directory: Path, mode: Mode) -> None:
        super().__init__(directory, Mode())
        self._database = Postgres(directory, mode)

    @classmethod
    def is_installed(cls) -> bool:
        return super().is_installed() and Postgres.is_installed()

    def start(self) -> None:
        self._database.start()
        host, port, password, certificate = endpoint = self._database.endpoint
        cursor = PostgresSession(endpoint).cursor
        with cursor.connection:
            cursor.execute(Path(__file__).with_name("schema.sql").read_text())
        tls = f"sslmode=verify-ca&sslrootcert={certificate}"
        dsn = f"postgresql://bench:{password}@{host}:{port}/postgres?{tls}"
        for port in self.ports:
            self._serve_app("postgres_app", port, PYTHONPATH=self._python_path(), SHOP_DSN=dsn)
        for port in self.ports:
            self._wait_for_answer(port, get("/orders/nobody"))

    def stop(self) -> None:
        super().stop()
        self._database.stop()

    def cpu_s(self) -> list[float]:
        return super().cpu_s() + self._database.cpu_s()
