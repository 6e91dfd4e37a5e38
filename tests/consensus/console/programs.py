"""Runs ``raftyard console`` and ``raftyard dev``, and opens their pages."""

from __future__ import annotations

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx

from consensus.launcher.processes import spawn, stop_all
from tests.chaos.report.browser import Page
from tests.kvstore.console.tab import Tab
from tests.waiting import wait_until_sync

TIMEOUT_S = 90.0


class Console:
    """A process that serves the console."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process = process
        self._log = log
        self.url = self.wait_for(r"Console: (\S+)\n")[1]

    @property
    def output(self) -> str:
        return self._log.read_text()

    def wait_for(self, pattern: str) -> re.Match[str]:
        """Wait until the process has printed something."""
        with contextlib.suppress(AssertionError):
            wait_until_sync(
                lambda: bool(re.search(pattern, self.output)) or self.process.poll() is not None,
                TIMEOUT_S,
            )
        found = re.search(pattern, self.output)
        assert found, self.output
        return found

    def call(self, operation: str, **fields: Any) -> dict[str, Any]:
        url = f"{self.url}api/{operation}"
        # Plain HTTP needs no certificates, and loading them takes long.
        return httpx.post(url, json=fields, timeout=TIMEOUT_S, trust_env=False, verify=False).json()


@contextlib.contextmanager
def raftyard(
    scratch: Path, *arguments: str, directory: Path | None = None, **environment: str
) -> Iterator[Console]:
    """Run a command until the end of the block. Its temporary files are in ``scratch``."""
    command, log = [sys.executable, "-m", "consensus.cli", *arguments], scratch / "console.log"
    process = spawn(command, log, {"TMPDIR": str(scratch), **environment}, directory or scratch)
    try:
        yield Console(process, log)
    finally:
        stop_all([process])


class GroupTab(Tab):
    """A tab for the console of a group, on a screen with ``scale`` dots for each pixel."""

    def __init__(self, page: Page, directory: Path, scale: int = 1) -> None:
        super().__init__(page, directory)
        self._scale = scale

    def resize(self, width: int, height: int) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": self._scale}
        self.page.call("Emulation.setDeviceMetricsOverride", **metrics, mobile=False)

    def open(self, url: str, fragment: str = "") -> None:
        self.leave()
        self.page.call("Page.navigate", url=f"{url}#{fragment}")
        self.wait("document.querySelector('main > :not(noscript)')")
