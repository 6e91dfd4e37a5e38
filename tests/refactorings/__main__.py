"""Runs the matrix of refactorings: ``python -m tests.refactorings [PATTERN]``."""

import logging
import re
import sys
from collections import Counter

import click

from tests.refactorings import matrix, verdicts


@click.command()
@click.argument("pattern", default="")
@click.option("--verbose", is_flag=True, help="Also print the refusals and warnings.")
def main(pattern, verbose):
    """Run the cells whose names match a regular expression, such as "field.*restart"."""
    logging.disable()
    outcomes = Counter(kept=0, refused=0, warned=0, split=0, failed=0)
    for run, cell in [(part.run, cell) for part in (matrix, verdicts) for cell in part.CELLS]:
        if not re.search(pattern, str(cell)):
            continue
        try:
            outcome = run(cell)
        except Exception as error:
            outcomes["failed"] += 1
            print(f"FAILED {cell}: {type(error).__name__}: {error}"[:500], flush=True)
            continue
        outcomes[outcome.name] += 1
        if outcome.detail and verbose:
            print(f"{outcome.name} {cell}: {outcome.detail}", flush=True)
    print(f"{outcomes.total()} cells:", ", ".join(f"{n} {name}" for name, n in outcomes.items()))
    sys.exit(1 if outcomes["failed"] or not outcomes.total() else 0)


main()
