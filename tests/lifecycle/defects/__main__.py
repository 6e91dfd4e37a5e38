"""Plants each defect of the table, and reports which generated test finds it, and how soon."""

from __future__ import annotations

import argparse
import functools
import logging
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor

from tests.lifecycle.__main__ import seed_range
from tests.lifecycle.defects.search import SEEDS, TESTS, findings
from tests.lifecycle.defects.table import DEFECTS


def judge(place: int, options: argparse.Namespace) -> list[str]:
    """Return what the tests have found. The test that the table names runs first."""
    defect, found = DEFECTS[place], []
    for test in options.tests or sorted(TESTS, key=lambda name: name != defect.test):
        history = defect.history if test == defect.test else None
        search = findings(defect.mutant, test, options.seeds, history)
        if (first := next(search, None)) is None:
            continue
        found.append(
            f"{test}, seed {first.seed}, in history {first.histories} after {first.cpu_s:.1f} "
            f"CPU s: {first.violation.kind}"
        )
        if not options.all:
            break
        found[-1] += f"; also the seeds {[each.seed for each in search]}"
    return found


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lifecycle.defects", description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", help="only defects whose area or name contains one of these texts")
    add("--seeds", type=seed_range, default=SEEDS, metavar="A..B", help="both included")
    add("--test", dest="tests", action="append", choices=TESTS, help="run only this test")
    add("--all", action="store_true", help="go on with all seeds and tests after a finding")
    add("--jobs", type=int, default=os.cpu_count(), help="defects at once")
    options = parser.parse_args()
    titles = {
        place: title
        for place, defect in enumerate(DEFECTS)
        for title in [f"{defect.area}: {defect.mutant.name}"]
        if not options.names or any(part in title for part in options.names)
    }
    if not titles:
        parser.error(f"no defect has a name with {' or '.join(options.names)} in it")
    logging.disable(logging.CRITICAL)
    survivors = []
    with ProcessPoolExecutor(options.jobs, multiprocessing.get_context("fork")) as pool:
        results = pool.map(functools.partial(judge, options=options), titles)
        for place, found in zip(titles, results, strict=True):
            defect = DEFECTS[place]
            if not found:
                survivors.append(defect)
                found.append(f"known gap: {defect.gap}" if defect.gap else "SURVIVED")
            print(titles[place], *found, sep="\n    ", flush=True)
    print(f"\n{len(titles) - len(survivors)} of {len(titles)} defects were found")
    return 0 if all(defect.gap for defect in survivors) else 1


if __name__ == "__main__":
    sys.exit(main())
