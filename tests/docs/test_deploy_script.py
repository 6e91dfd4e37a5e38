"""The production guide's deploy script depends on the verdicts of ``raftyard check``."""

import re

from consensus.cli.deploy.checker import CheckOutcome
from tests.docs.manual import ROOT


def test_each_branch_matches_exactly_its_verdicts():
    guide = (ROOT / "docs/library/PRODUCTION.md").read_text()
    branches = re.findall(r'"verdict: ([^"]+)"\*\)', guide)
    assert [{each.name for each in CheckOutcome if each.startswith(it)} for it in branches] == [
        {"FITS_SWITCH", "FITS_RESTART"},
        {"NEEDS_SWITCH"},
    ]
