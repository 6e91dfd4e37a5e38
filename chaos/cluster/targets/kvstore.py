"""kvstore as the target, on any engine."""

from __future__ import annotations

import importlib.util
import shlex
import shutil
import sys
from typing import Any

from chaos.cluster.targets.base import (
    Api,
    Feature,
    Launch,
    Layout,
    Target,
    TargetUnavailable,
    dial_environment,
)
from chaos.imports import import_environment

MODULE = "kvstore.cli.server"


class KvstoreTarget(Target):
    """A target whose members run ``python -m kvstore.cli.server --engine ENGINE``.

    Args:
        engine: the replication engine, "native", "pysyncobj" or "module:Name".
        workers: number of worker processes of each member.
        program: the ``kvstore`` command of another installation, to run instead.
    """

    name = "kvstore"
    api = Api.KV

    def __init__(self, engine: str = "native", workers: int = 0, program: str = "") -> None:
        self.engine = engine
        self.workers = workers
        self.program = program

    @property
    def settings(self) -> dict[str, Any]:
        return {"workers": self.workers, "program": self.program}

    @property
    def run_options(self) -> str:
        given = (f" --{name} {shlex.quote(str(one))}" for name, one in self.settings.items() if one)
        return f"--target {self.name} --engine {self.engine}{''.join(given)}"

    @property
    def provides(self) -> frozenset[Feature]:
        features = super().provides.union([Feature.WORKERS] if self.workers else [])
        return features if self.program else features | {Feature.SLOW_COMMANDS}

    def check(self) -> None:
        super().check()
        if self.program and shutil.which(self.program) is None:
            raise TargetUnavailable(f"--program: {self.program} is not an executable file")
        if importlib.util.find_spec(MODULE) is None:
            raise TargetUnavailable(f"the module {MODULE} is not installed")

    def version(self) -> str:
        return f"at {self.program}" if self.program else super().version()

    def launch(self, member: str, layout: Layout) -> Launch:
        command = (
            *([self.program] if self.program else [sys.executable, "-m", MODULE]),
            *self.etcd_options(member, layout),
            *("--engine", self.engine, "--workers", str(self.workers)),
        )
        return Launch(command, dial_environment(member, layout) | import_environment(self.engine))
