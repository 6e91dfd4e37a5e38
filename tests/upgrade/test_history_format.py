"""Histories of ``chaos`` can be checked by later releases.

Both samples are runs of the oracle's machine ``Room``. Release 0.4.0 wrote version 1.
"""

import lzma
from pathlib import Path

import pytest

from chaos.api import Verdict, check_history
from chaos.history.reader import parse_history


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("workload", ["Entering", "EnteringWithTexts"])
def test_a_stored_history_is_checked(version, workload):
    with lzma.open(Path(__file__).parent / f"stored/history-{version}.jsonl.xz", "rt") as lines:
        history = parse_history(lines)
    assert history.header["version"] == version
    history.header["workload"] = f"tests.chaos.oracle.workloads:{workload}"
    assert check_history(history).verdict is Verdict.OK
    del history.operations[:11]
    assert check_history(history).verdict is Verdict.VIOLATED
