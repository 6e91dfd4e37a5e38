"""Known bugs of the engine, and the tests that must find them.

``chaos mutants`` also runs the simulator and the model checker with each bug, and writes the table
of what finds it. The bugs are those of real systems where there is a record of one,
and violations of each rule in figure 2 of the paper.
"""

from __future__ import annotations

import inspect
from pathlib import Path

import pytest

from tests.consensus.engines.native.known_bugs import ENGINE_BUGS
from tests.consensus.raft.known_bugs import CORE_BUGS
from tests.consensus.storage.known_bugs import STORAGE_BUGS
from tests.mutation import Mutant, applied

MUTANTS = CORE_BUGS + STORAGE_BUGS + ENGINE_BUGS


def run_killer(mutant: Mutant, tmp_path: Path) -> None:
    """Run the test of a mutant, with the mutant's arguments and the test's fixtures."""
    test = mutant.test
    assert test is not None, f"{mutant.name}: no test is named"
    with pytest.MonkeyPatch.context() as patch:
        fixtures = {"tmp_path": tmp_path, "monkeypatch": patch}
        wanted = {
            name: fixtures[name] for name in fixtures if name in inspect.signature(test).parameters
        }
        test(**mutant.args, **wanted)


def found_by_test(mutant: Mutant, tmp_path: Path) -> bool:
    """Whether the test of a mutant fails with the mutant, and passes without it."""
    run_killer(mutant, tmp_path / "original")
    with applied(mutant):
        try:
            run_killer(mutant, tmp_path / "mutated")
        except Exception, pytest.fail.Exception:
            return True
    return False
