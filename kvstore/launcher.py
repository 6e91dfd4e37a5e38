"""kvstore and etcd as programs for ``consensus.launcher.cluster.Cluster``."""

from __future__ import annotations

import shutil
import signal
import sys

from consensus.launcher import cluster


class Program(cluster.Program):
    """A server with the flags of etcd."""

    @classmethod
    def kvstore(cls, engine: str = "native") -> Program:
        """kvstore, run by this Python; without an engine, its other settings select one."""
        flags = ("--engine", engine) if engine else ()
        return cls("kvstore", (sys.executable, "-m", "kvstore.cli.server", *flags))

    @classmethod
    def etcd(cls) -> Program:
        """The etcd on PATH.

        It is stopped by SIGKILL: after SIGTERM, its last member tries for seconds to transfer
        leadership.
        """
        path = shutil.which("etcd")
        if path is None:
            raise FileNotFoundError("etcd is not installed; install it in a directory of PATH")
        return cls("etcd", (path,), ends_with=signal.SIGKILL)
