"""Runs the cells of a matrix, some of them at the same time, each in its own process.

A cell without a result (too little load, a fault without effect, a cluster that did not start) is
repeated once with another seed; a violation is not. No cell starts that would end after the time
limit, judged by the longest cell so far.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from chaos import guardian
from chaos.checkers.expectations import expected_reason
from chaos.matrix.cells import CONTROL, MatrixCell
from chaos.matrix.results import CellRecord, CellStatus, MatrixResult
from chaos.report.page import REPORT_NAME

ATTEMPTS_MAX: Final = 2
CELL_TIMEOUT_S: Final = 240.0
"""A cell that runs longer is stopped and has no result."""

STOP_TIMEOUT_S: Final = 20.0
LINE_BYTES_MAX: Final = 16 * 1024 * 1024
ERROR_CHARACTERS_MAX: Final = 400

WORKER: Final = ("-m", "chaos.matrix.worker")
"""Python's arguments for the process of a cell."""

Progress = Callable[[MatrixCell, str], None]
"""Called with the current step of a cell, and with "" when the cell has ended."""


@attrs.frozen(slots=True)
class MatrixOptions:
    """Options of a matrix.

    Args:
        time_limit_s: no cell starts that would end later; None for no limit.
        needed: minimum number of cells that must have run.
        min_share: see ``CellOptions``.
    """

    directory: Path
    seconds: float
    seed: int
    jobs: int = 2
    time_limit_s: float | None = None
    needed: int = 1
    about: Mapping[str, str] = attrs.field(factory=dict)
    min_share: float = 0.0


async def run_matrix(
    cells: Sequence[MatrixCell],
    options: MatrixOptions,
    progress: Progress,
    finished: Callable[[CellRecord], None],
    before: MatrixResult | None = None,
    save: Callable[[MatrixResult], None] = lambda _: None,
) -> MatrixResult:
    """Run the cells in order, and return all results.

    Args:
        before: earlier result of the same directory; its cells are kept, and only repeated if they
            have no result and are among ``cells``.
        save: called with the result so far, before the first cell and after each cell.
    """
    began = time.monotonic()
    before = before or MatrixResult()
    records = {
        cell.cell: cell for cell in before.cells if cell.cell not in cells or not cell.inconclusive
    }
    waiting = [cell for cell in cells if cell not in records]
    every = [*cells, *(cell.cell for cell in before.cells if cell.cell not in cells)]
    longest_s = 0.0

    def current_result(*, under_way: bool) -> MatrixResult:
        return MatrixResult(
            [records[cell] for cell in every if cell in records],
            [cell for cell in every if cell not in records],
            before.seconds + time.monotonic() - began,
            options.needed,
            options.about,
            under_way,
        )

    def has_time() -> bool:
        if options.time_limit_s is None:
            return True
        return time.monotonic() - began + longest_s < options.time_limit_s

    async def work() -> None:
        nonlocal longest_s
        while waiting and has_time():
            cell = waiting.pop(0)
            for attempt in range(1, ATTEMPTS_MAX + 1):
                record = await _run(cell, options, progress, attempt)
                longest_s = max(longest_s, record.seconds)
                if not (record.inconclusive and has_time()):
                    break
            records[cell] = record
            finished(record)
            save(current_result(under_way=True))

    save(current_result(under_way=True))
    async with asyncio.TaskGroup() as group:
        for _ in range(options.jobs):
            group.create_task(work())
    return current_result(under_way=False)


def replay_command(cell: MatrixCell, seconds: float, seed: int) -> str:
    faults = "--controls" if cell.package == CONTROL else f"--packages {cell.package}"
    return (
        f"chaos matrix --engines {cell.engine} --workloads {cell.workload} {faults}"
        f" --seconds {seconds:g} --seed {seed}"
    )


async def _run(
    cell: MatrixCell, options: MatrixOptions, progress: Progress, attempt: int
) -> CellRecord:
    """Run a cell in a directory of its own."""
    began = time.monotonic()
    seed = options.seed + attempt - 1
    name, number = cell.name, 1
    while (options.directory / name).exists():
        number += 1
        name = f"{cell.name}-{number}"
    directory = options.directory / name
    directory.mkdir(parents=True)
    replay = replay_command(cell, options.seconds, seed)
    spec = {
        **attrs.asdict(cell),
        "directory": str(directory),
        "seconds": options.seconds,
        "seed": seed,
        "replay": replay,
        "min_share": options.min_share,
    }
    progress(cell, "starting" if attempt == 1 else "starting again")
    try:
        answer = await _run_worker(
            spec, directory / "worker.log", lambda text: progress(cell, text)
        )
    finally:
        progress(cell, "")
    return attrs.evolve(
        _record(cell, answer),
        seed=seed,
        attempts=attempt,
        seconds=round(time.monotonic() - began, 2),
        replay=replay,
        report=f"{name}/{REPORT_NAME}" if (directory / REPORT_NAME).exists() else "",
    )


async def _run_worker(
    spec: dict[str, Any], log_path: Path, progress: Callable[[str], None]
) -> dict[str, Any]:
    last: dict[str, Any] = {}
    guardian.start()
    with log_path.open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, *WORKER),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=log,
            limit=LINE_BYTES_MAX,
            start_new_session=True,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            async with asyncio.timeout(CELL_TIMEOUT_S):
                process.stdin.write(json.dumps(spec).encode())
                process.stdin.close()
                async for line in process.stdout:
                    last = json.loads(line)
                    if "progress" in last:
                        progress(last["progress"])
                await process.wait()
        except TimeoutError:
            last = {"error": f"the cell did not end in {CELL_TIMEOUT_S:g} s"}
        finally:
            await _stop(process)
    if not last or "progress" in last:
        text = log_path.read_text(errors="replace")  # noqa: ASYNC240 - a small file
        last = {"error": f"the process of the cell ended early: {text[-ERROR_CHARACTERS_MAX:]}"}
    return last


async def _stop(process: asyncio.subprocess.Process) -> None:
    """Interrupt a process that still runs, so that it stops its cluster; kill it after a while."""
    if process.returncode is not None:
        return
    process.send_signal(signal.SIGINT)
    try:
        async with asyncio.timeout(STOP_TIMEOUT_S):
            await process.wait()
    except TimeoutError:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def _record(cell: MatrixCell, answer: dict[str, Any]) -> CellRecord:
    if "absent" in answer:
        return CellRecord(cell, CellStatus.ABSENT, answer["absent"])
    if "error" in answer:
        return CellRecord(cell, CellStatus.INVALID, answer["error"][:ERROR_CHARACTERS_MAX])
    result = answer["result"]
    status = CellStatus(result["verdict"])
    reason = ""
    if status is CellStatus.VIOLATED:
        declared = expected_reason(cell.target().engine, cell.kind.unsafe, result["unexpected"])
        reason = "; ".join(f"{kind} × {number}" for kind, number in result["counts"].items())
        if declared:
            status, reason = CellStatus.EXPECTED, f"{declared} ({reason})"
    elif status is not CellStatus.OK:
        reason = "; ".join(finding["text"] for finding in result["findings"][:2])
    return CellRecord(
        cell,
        status,
        reason[:ERROR_CHARACTERS_MAX],
        operations=result["operations"],
        counts=result["counts"],
    )
