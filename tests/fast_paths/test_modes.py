"""No fast path changes a result, a serialized row or a hash."""

import re
import sys
from types import SimpleNamespace

import pytest

from consensus.runtime import fast_paths
from tests.fast_paths.comparison import differences, run
from tests.fast_paths.inventory import FAST_PATHS, WITH_INTERNALS
from tests.upgrade.releases import ROOT

SEEDS = [2, 19, 3, 12, 5, 6, 11]
"""They have most kinds of row classes, and the first two reach all fast paths."""
UNTESTED = "import sys; sys.implementation.name = 'other'; del sys.getrefcount"


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.new_interpreter
def test_all_modes_agree_unless_a_fix_is_reverted():
    """It is one test, so that the general path runs only once with several test processes."""
    general = run("off", SEEDS, served_seeds=[0], traced_seeds=2)
    assert general["taken"] == []
    assert list(differences(general, run("usual", SEEDS, served_seeds=[0]))) == []
    large = run("large", SEEDS, served_seeds=[0], traced_seeds=2)
    assert list(differences(general, large)) == []
    assert FAST_PATHS - {*large["taken"]} == set()

    untested = run("large", SEEDS[:1], prelude=UNTESTED, traced_seeds=1)
    assert list(differences(general, untested)) == []
    assert untested["taken"] and WITH_INTERNALS.isdisjoint(untested["taken"])

    reverted = run("usual", SEEDS[2:4], regression="escaped tag")
    assert any("does not know the class" in each for each in differences(general, reverted))
    reverted = run("large", SEEDS[:3], regression="deepcopy")
    assert any(", migration:" in each for each in differences(general, reverted))


def test_the_tested_versions_are_the_supported_versions():
    supported = re.findall(r"Python :: 3\.(\d+)", (ROOT / "setup.cfg").read_text())
    assert [(3, int(minor)) for minor in supported] == [*fast_paths.TESTED_VERSIONS]


@pytest.mark.parametrize(
    ("difference", "is_tested"),
    [
        ({}, True),
        ({"version_info": (3, 99, 0)}, False),
        ({"implementation": SimpleNamespace(name="pypy")}, False),
        ({"version": "3.14.0 free-threading build (main)"}, False),
    ],
)
def test_other_interpreters_are_untested(difference, is_tested, monkeypatch):
    monkeypatch.setattr(fast_paths, "sys", SimpleNamespace(**vars(sys) | difference))
    assert fast_paths.is_tested_interpreter() is is_tested
