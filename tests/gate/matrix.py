"""``python -m tests.gate.matrix COMMIT PART...`` runs these parts of the chaos matrix."""

import asyncio
import sys
from pathlib import Path

from chaos.checkers.verdict import Verdict
from chaos.matrix.cells import CONTROL, REPLICA, SMOKE, WORKERS, MatrixCell, smoke
from chaos.matrix.page import write_pages
from chaos.matrix.results import CellStatus
from chaos.matrix.runner import MatrixOptions, run_matrix
from tests.gate.parts import FIXED, QUARTERS

FIXED_CELLS = [
    MatrixCell("native", "register", CONTROL),
    MatrixCell("native", "register", "storm"),
    MatrixCell("native", "append", "kill-all"),
    MatrixCell("native", "membership", "churn"),
    MatrixCell(WORKERS, "watch", "kill-workers"),
    MatrixCell(REPLICA, "calls", "partition"),
    MatrixCell(REPLICA, "sqlite", "kill"),
    MatrixCell("pysyncobj", "register", "power-loss"),
]
OUT = Path(".setup/matrix")


def cells_of(part, commit):
    """Divide the cells of ``chaos matrix --smoke --rotate COMMIT`` among the parts."""
    if part == FIXED:
        return FIXED_CELLS
    further = [cell for cell in smoke(commit) if cell not in FIXED_CELLS]
    return further[QUARTERS.index(part) :: len(QUARTERS)]


def missing_cells(records):
    """Return the names of the cells that could not run. A drawn cell may not suit its target."""
    listed = {MatrixCell(*names) for names in SMOKE}
    absent = [record.cell for record in records if record.status is CellStatus.ABSENT]
    return [cell.name for cell in absent if cell in listed]


def show(record):
    print(f"{record.status.value:<9} {record.cell.name:<44} {record.reason}", flush=True)
    if record.status is CellStatus.VIOLATED:
        print(f"          repeat: {record.replay}", flush=True)


def main(commit, *parts):
    cells = [cell for part in parts for cell in cells_of(part, commit)]
    options = MatrixOptions(OUT, seconds=6, seed=1)
    result = asyncio.run(run_matrix(cells, options, lambda *_: None, show))
    print(f"verdict {result.verdict.value}; see {write_pages(result, OUT)}")
    missing = missing_cells(result.cells)
    for name in missing:
        print(f"FAILED {name} could not run")
    return 0 if result.verdict is Verdict.OK and not missing else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
