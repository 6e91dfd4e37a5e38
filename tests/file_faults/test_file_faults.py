"""A sample of the matrix, which the commit selects, and the cells that have lost data before."""

import subprocess
import sys

import pytest

from tests.docs.manual import ROOT
from tests.interop import require_program
from tests.upgrade.releases import present_commit

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(400),
    pytest.mark.skipif(sys.platform != "linux", reason="the faults need LD_PRELOAD and /proc"),
]

SAMPLE = 8
KNOWN = {
    "memory": [
        "all snap/N-N.snap#1 EACCES lasting",
        "alone snap/N-N.snap#1 bytes start",
        "one snap/N-N.snap#1 bytes start",
    ],
    "sqlite": [
        "alone wal/N.wal#1 bytes row",
        "alone .*sqlite#1 EIO lasting",
        "alone .*sqlite#1 bytes row",
        "one .*sqlite#1 bytes row",
    ],
    "kvstore": [
        "alone .*/N.wal#1 EIO call 3",
        "alone .*/N.wal#1 bytes row",
        "alone .*state.mdb#1 bytes start",
        "one .*state.mdb#1 bytes start",
    ],
}


def run(*arguments):
    require_program("gcc")
    command = [sys.executable, "-m", "tests.file_faults", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=380)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("kind", KNOWN)
def test_no_intact_file_is_deleted_and_changed_bytes_are_repaired(kind):
    cells = KNOWN[kind]
    assert f": {len(cells)} cells hold" in run(kind, f"--only=^{kind} ({'|'.join(cells)})$")


@pytest.mark.parametrize("kind", KNOWN)
def test_a_sample_of_all_files_and_faults(kind):
    run(kind, f"--count={SAMPLE}", f"--seed={int(present_commit()[:6], 16)}")
