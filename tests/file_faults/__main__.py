"""Runs cells of the matrix, and prints those that fail."""

import argparse
import collections
import contextlib
import gc
import importlib
import os
import pkgutil
import random
import re
import subprocess
import sys
import tempfile
from pathlib import Path

PACKAGES = ("consensus.cli", "consensus.hosting", "kvstore.server", "statemachines.sqlite.store")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kinds", nargs="*", help="memory, sqlite or kvstore; by default all")
    parser.add_argument("--only", default="", help="a regular expression for the cells' names")
    parser.add_argument("--count", type=int, help="how many cells of each kind must meet a fault")
    parser.add_argument("--seed", type=int, default=0, help="odd seeds begin after a crash")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="file-faults-") as folder:
        if "file-faults-" not in os.environ.get("LD_PRELOAD", ""):
            return run_with_shim(Path(folder, "shim.so"))
        return run(arguments, Path(folder).resolve())


def run_with_shim(shim):
    source = Path(__file__).with_name("shim.c")
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", shim, source, "-ldl"], check=True)
    command = [sys.executable, "-m", "tests.file_faults", *sys.argv[1:]]
    return subprocess.run(command, env={**os.environ, "LD_PRELOAD": str(shim)}).returncode


def run(arguments, folder):
    from tests.file_faults.cells import KINDS, Matrix

    import_servers()
    counts = collections.Counter(passed=0, failed=0)
    for kind in arguments.kinds or KINDS:
        (folder / kind).mkdir()
        matrix = Matrix(kind, folder / kind, crashed=arguments.seed % 2)
        cells = [cell for cell in matrix.cells() if re.search(arguments.only, str(cell))]
        random.Random(arguments.seed).shuffle(cells)
        wanted = counts.total() + (arguments.count or len(cells))
        while cells and counts.total() < wanted:
            try:
                counts["passed"] += (has_occurred := matrix.run(cell := cells.pop()))
                if not has_occurred:
                    print(f"{cell}: the fault has not occurred", flush=True)
            except AssertionError as error:
                counts["failed"] += 1
                print(f"--- {cell}: {error}\n{matrix.logged('a')[-1000:]}", flush=True)
    print(f"seed {arguments.seed}: {counts['passed']} cells hold, and {counts['failed']} do not")
    return bool(counts["failed"] or not counts["passed"])


def import_servers():
    """Import once what each server would import after its fork."""
    importlib.import_module("tests.file_faults.machines")
    for package in map(importlib.import_module, PACKAGES):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            if not module.name.endswith("__main__"):
                with contextlib.suppress(ImportError):
                    importlib.import_module(module.name)
    gc.freeze()


if __name__ == "__main__":
    sys.exit(main())
