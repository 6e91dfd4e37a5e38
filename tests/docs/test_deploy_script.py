"""The production guide's deploy script depends on the verdicts of ``raftyard check``."""

import re

from consensus.cli.deploy.checker import CheckOutcome
from tests.docs.manual import ROOT


def test_each_branch_matches_exactly_its_verdicts():
    script = (ROOT / "deploy/machine/deploy.sh").read_text()
    branches = re.findall(r'"verdict: ([^"]+)"\*\)', script)
    assert [{each.name for each in CheckOutcome if each.startswith(it)} for it in branches] == [
        {"FITS_SWITCH", "FITS_RESTART"},
        {"NEEDS_SWITCH"},
    ]
