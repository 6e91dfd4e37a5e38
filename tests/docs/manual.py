"""Runs the shell blocks of docs/kvstore/OPERATIONS.md in one bash, as a reader does.

Only the ports and the directories of the installation are replaced.
"""

from __future__ import annotations

import os
import re
import select
import signal
import subprocess
import sys
from pathlib import Path

from tests.interop import free_ports
from tests.kvstore.cli.kvctl.running import clean_environment

ROOT = Path(__file__).resolve().parents[2]
SECTIONS = dict(
    section.split("\n", 1)
    for section in (ROOT / "docs/kvstore/OPERATIONS.md").read_text().split("\n## ")
)
TIMEOUT_S = 300


def blocks(title: str) -> list[str]:
    return re.findall(r"^```sh\n(.*?)^```", SECTIONS[title], re.MULTILINE | re.DOTALL)


class Shell:
    """A shell in which any failing command fails the test."""

    def __init__(self, directory: Path, program: str = "bash") -> None:
        self.directory = directory
        client, peer, metrics, prometheus = free_ports(4, "127.0.1.10")
        self.endpoints = [f"127.0.1.1{number}:{client}" for number in range(3)]
        self._replacements = {
            ":2379": f":{client}",
            ":2380": f":{peer}",
            ":2381": f":{metrics}",
            ":9090": f":{prometheus}",
            "/opt/raftyard-new": sys.prefix,
            "/opt/raftyard": sys.prefix,
            "/usr/src/raftyard": str(ROOT),
        }
        self._bash = subprocess.Popen(
            [program, "-e", "-o", "pipefail"],
            cwd=directory,
            env=clean_environment({"PATH": f"{sys.prefix}/bin:{os.environ['PATH']}"}),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def run(self, script: str) -> str:
        """Run commands, and return their standard output."""
        for written, actual in self._replacements.items():
            script = script.replace(written, actual)
        stdin, stdout = self._bash.stdin, self._bash.stdout
        assert stdin
        assert stdout
        (self.directory / "block").write_text(script)
        stdin.write(b". ./block >stdout 2>shell.out </dev/null; echo done\n")
        if not select.select([stdout], [], [], TIMEOUT_S)[0] or stdout.readline() != b"done\n":
            logs = [f"{log}:\n{log.read_text()[-1500:]}" for log in self.directory.glob("*.out")]
            raise AssertionError("\n".join([script, *logs]))
        return (self.directory / "stdout").read_text()

    def follow(self, title: str) -> str:
        """Run all blocks of a section."""
        return "".join(map(self.run, blocks(title)))

    def close(self) -> None:
        """End the shell and all processes that it has started."""
        with self._bash:
            os.killpg(self._bash.pid, signal.SIGKILL)
