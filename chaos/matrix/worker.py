"""The process of one cell, so that cells at the same time do not share an interpreter.

It reads the cell from standard input as a JSON document, and writes JSON lines to standard output:
``{"progress": text}``, and at the end ``{"result": ...}``, ``{"absent": text}`` or
``{"error": text}``.
"""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.cluster.cluster import ClusterFailed, ClusterOptions
from chaos.cluster.process import ProcessFailed
from chaos.cluster.proxies import ProxyServerError
from chaos.cluster.targets.base import TargetUnavailable
from chaos.matrix.cells import MatrixCell
from chaos.runner.cell import CellOptions, run_cell
from chaos.workloads.base import WorkloadFailed

OK_PER_S_MIN: Final = 2.0
"""Required successful operations per second; low, because cells share a machine."""


def run(spec: dict[str, Any]) -> dict[str, Any]:
    """Run the cell of ``spec`` (see ``chaos.matrix.runner``), and return the last line."""
    cell = MatrixCell(spec["engine"], spec["workload"], spec["package"])
    floor = cell.kind.floor
    try:
        target = cell.target()
        target.check()
        options = CellOptions(
            target=target,
            faults=cell.faults,
            seconds=spec["seconds"],
            seed=spec["seed"],
            cluster=ClusterOptions(seed=spec["seed"]),
            workload=cell.workload,
            floor=attrs.evolve(floor, ok_per_s=min(floor.ok_per_s, OK_PER_S_MIN)),
            replay=spec["replay"],
            min_share=spec["min_share"],
        )
        result = asyncio.run(run_cell(options, Path(spec["directory"]), _print_progress))
    except TargetUnavailable as error:
        return {"absent": str(error)}
    except (ClusterFailed, ProcessFailed, ProxyServerError, WorkloadFailed, OSError) as error:
        return {"error": f"{type(error).__name__}: {error}"}
    return {"result": result.as_json()}


def _print_progress(text: str) -> None:
    _print({"progress": text})


def _print(line: dict[str, Any]) -> None:
    print(json.dumps(line, ensure_ascii=False), flush=True)


def main() -> None:
    try:
        _print(run(json.load(sys.stdin)))
    except KeyboardInterrupt:
        _print({"error": "interrupted"})


if __name__ == "__main__":
    main()
