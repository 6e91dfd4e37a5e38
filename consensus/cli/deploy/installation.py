"""The releases of a product on one Linux host, and the systemd unit that runs one of them.

Each release is installed in a directory such as ``/opt/shop/2``, and the unit runs the one that
``/opt/shop/current`` links to. The link ``previous`` exists only during an upgrade. These two links
are all that an upgrade stores, so it can be interrupted at any point, and run again.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from consensus.errors import ConfigError
from consensus.runtime.system.files import lock_directory
from consensus.storage.durable import sync_parent


class Installation:
    """``release`` is the directory of the release that contains the running command."""

    def __init__(self, unit: str, data: Path) -> None:
        self.unit, self.data = unit, data.absolute()
        self._command = Path(sys.argv[0]).absolute()
        self.release = self._command.parent.parent.resolve()
        self.current = self.release.parent / "current"
        self.previous = self.release.parent / "previous"

    def take_over(self) -> None:
        """Exclude other upgrades until this process exits, and survive the loss of the terminal."""
        if not self.current.is_symlink():
            raise ConfigError(
                f"{self.current} is not a link. Install the new release next to the link that the "
                "unit runs, and run that release's own raftyard command"
            )
        try:
            lock_directory(self.release.parent)
        except BlockingIOError:
            raise ConfigError("another upgrade is running on this host") from None
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # child processes inherit this
        signal.signal(signal.SIGTERM, signal.default_int_handler)

    def is_active(self) -> bool:
        return subprocess.call(["systemctl", "is-active", "--quiet", self.unit]) == 0

    def start(self) -> None:
        self._systemctl("start")

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop the server, and start it again whatever happens meanwhile."""
        try:
            self._systemctl("stop")
            yield
        finally:
            self.start()

    def _systemctl(self, action: str) -> None:
        if subprocess.call(["systemctl", action, self.unit]):
            raise ConfigError(
                f"`systemctl {action} {self.unit}` failed. Fix the cause, and run the upgrade again"
            )

    def run_as_server(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run ``raftyard`` as the owner of the data, so that root runs none of the program.

        The output is captured, because printing to a lost terminal would fail the command.
        """
        owner = self.data.stat()
        return subprocess.run(
            [self._command, *arguments],
            cwd=self.data,
            user=owner.st_uid,
            group=owner.st_gid,
            extra_groups=[] if os.geteuid() == 0 else None,
            capture_output=True,
            errors="replace",
            check=False,
        )


def link(path: Path, release: Path) -> None:
    """Replace a link atomically and durably."""
    temporary = path.with_name("next")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(release)
    temporary.replace(path)
    sync_parent(path)
