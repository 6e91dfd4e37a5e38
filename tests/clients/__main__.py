"""Whether etcd's clients of other languages work: ``python -m tests.clients``.

Each program in this folder uses one public library as its users do, and checks every answer. It is
installed from its package registry into ``.setup/clients`` and runs on a fresh cluster of three,
whose members it has killed and started again through ``servers.py``.
"""

from __future__ import annotations

import os
import shutil
import signal
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import attrs
import click

from tests.clusters import Cluster, Program

HERE: Final = Path(__file__).resolve().parent
BUILT: Final = HERE.parents[1] / ".setup" / "clients"
TIMEOUT_S: Final = 900.0
EXIT_TERMINATED: Final = 143
RUN_TIMEOUT_S: Final = 300.0
END: Final = "end"
"""The last line of a program that has come to its end."""


@attrs.frozen(slots=True)
class ClientProgram:
    """One program: the library that it uses, how it is installed, and how it is run."""

    library: str
    needs: tuple[str, ...]
    install: tuple[tuple[str, ...], ...]
    run: tuple[str, ...]


STORIES: Final = {
    "node": ClientProgram(
        "npm's etcd3 (grpc-js)",
        ("node", "npm"),
        (("npm", "ci", "--no-audit", "--no-fund", "--silent"),),
        ("node", "story.js"),
    ),
    "java": ClientProgram(
        "Maven's jetcd-core (grpc-java, Netty)",
        ("java", "mvn"),
        (("mvn", "-q", "-B", "compile", "dependency:copy-dependencies"),),
        ("java", "-cp", "target/classes:target/dependency/*", "Story"),
    ),
    "python": ClientProgram(
        "PyPI's etcd3 (grpcio)",
        (),
        (
            (sys.executable, "-m", "venv", ".venv"),
            (".venv/bin/pip", "install", "-q", "-r", "requirements.txt"),
        ),
        (".venv/bin/python", "story.py"),
    ),
    "rust": ClientProgram(
        "crates.io's etcd-client (tonic)",
        ("cargo",),
        (("cargo", "build", "--quiet", "--locked"),),
        ("target/debug/etcd-story",),
    ),
}


class Control(socketserver.ThreadingTCPServer):
    """Kills and starts members for a program that asks for it."""

    daemon_threads = True

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        super().__init__(("127.0.0.1", 0), Request)

    @property
    def address(self) -> str:
        """Where it listens, "host:port"."""
        host, port = self.socket.getsockname()
        return f"{host}:{port}"


class Request(socketserver.StreamRequestHandler):
    """One line, "kill 0" or "start 0", and its answer."""

    def handle(self) -> None:
        """Run the request and confirm it."""
        assert isinstance(self.server, Control)
        cluster = self.server.cluster
        verb, member = self.rfile.readline().decode().split()
        if verb == "kill":
            cluster.kill(cluster.members[int(member)])
        else:
            cluster.launch(cluster.members[int(member)])
            cluster.wait_ready()
        self.wfile.write(b"done\n")


@contextmanager
def controlled(cluster: Cluster) -> Iterator[str]:
    """Let programs kill and start members at the address that this yields."""
    with Control(cluster) as control:
        thread = threading.Thread(target=control.serve_forever)
        thread.start()
        try:
            yield control.address
        finally:
            control.shutdown()
            thread.join()


def install(name: str, story: ClientProgram) -> None:
    """Build a program below ``.setup``, where nothing of it is committed.

    Raises:
        click.ClickException: something that it needs is not there, or a command failed.
    """
    absent = [program for program in story.needs if shutil.which(program) is None]
    if absent:
        raise click.ClickException(f"{name}: {' and '.join(absent)} not installed")
    shutil.copytree(HERE / name, BUILT / name, dirs_exist_ok=True)
    shutil.copy(HERE / "servers.py", BUILT)
    compiler = BUILT / "protoc"  # Rust's library makes its messages itself
    compiler.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m grpc_tools.protoc "$@"\n')
    compiler.chmod(0o755)
    for command in story.install:
        done = subprocess.run(
            command,
            cwd=BUILT / name,
            env={**os.environ, "PROTOC": str(compiler)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=TIMEOUT_S,
            text=True,
        )
        if done.returncode:
            raise click.ClickException(f"{name}: {' '.join(command)}: {done.stdout[-2000:]}")


def run_program(name: str, story: ClientProgram, program: Program) -> list[str]:
    """Run a program on a new cluster, print its output, and return its failures."""
    with (
        tempfile.TemporaryDirectory(prefix="raftyard-clients-") as directory,
        Cluster(program, Path(directory)) as cluster,
        controlled(cluster) as control,
    ):
        process = subprocess.Popen(
            [*story.run, ",".join(cluster.endpoints), "--servers", control],
            cwd=BUILT / name,
            stdout=subprocess.PIPE,
            text=True,
        )
        end = threading.Timer(RUN_TIMEOUT_S, process.kill)
        end.start()
        assert process.stdout is not None
        wrong, said = [], ""
        try:
            for line in process.stdout:
                click.echo(f"  {line}", nl=False)
                said = line.strip()
                if line.startswith("FAILED "):
                    wrong.append(said)
        finally:
            end.cancel()
            process.kill()
            status = process.wait()
    if said != END:
        wrong.append(f"it ended with status {status} before its end")
    return wrong


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("names", nargs=-1, type=click.Choice(list(STORIES)))
@click.option("--server", type=click.Choice(["kvstore", "etcd"]), default="kvstore")
def main(names: tuple[str, ...], server: str) -> None:
    """Run the programs of these languages, or all, on a cluster of three."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(EXIT_TERMINATED))  # so that servers end too
    wrong = []
    for name in names or STORIES:
        story = STORIES[name]
        began = time.monotonic()
        install(name, story)
        click.echo(f"{name}: {story.library}, installed in {time.monotonic() - began:.0f} s")
        began = time.monotonic()
        found = run_program(name, story, getattr(Program, server)())
        click.echo(f"{name}: {time.monotonic() - began:.0f} s, {len(found)} steps wrong")
        wrong += [f"{name}: {line}" for line in found]
    if wrong:
        raise click.ClickException("\n".join(wrong))


if __name__ == "__main__":
    main()
