"""Runs all generated programs, or some: ``python -m tests.outside_state [PATTERN]``.

The regular expression selects programs by descriptions such as "1100 (pyc, class: self, list)".
"""

import re
import sys
import tempfile
from pathlib import Path

from tests.outside_state.programs import all_programs
from tests.outside_state.runs import run

if __name__ == "__main__":
    programs = [each for each in all_programs() if re.search("".join(sys.argv[1:]), str(each))]
    with tempfile.TemporaryDirectory() as root:
        done = run(Path(root), programs)
    summary = (
        f"{len(programs)} programs, {len(done.losses)} lose data, {len(done.failures)} failures"
    )
    print(*done.failures, summary, sep="\n")
    sys.exit(bool(done.failures))
