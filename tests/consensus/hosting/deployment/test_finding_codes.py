"""The severities and codes of the findings that ``check_release`` returns."""

import copy
import pickle
import re
from pathlib import Path

from consensus import Finding, check_release
from consensus.services.descriptions.severities import FindingKind, FindingSeverity
from tests.consensus.hosting.shop import UNLABELLED
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release

MANUAL = Path(__file__).parents[4] / "docs/library/CHANGING.md"


def test_an_installer_can_tell_warnings_from_blockers(member, release):
    member(release(UNLABELLED)).keep(1)
    member.stop()
    changed = release(UNLABELLED, ("+= 1", "+= 2"), ("GREEN = 2", "GREEN = 2\n    BLUE = 3"))
    findings = check_release(changed.Shop(), member.directory)
    kinds = {(finding.severity, finding.code) for finding in findings}
    assert kinds == {("blocker", "changed-code"), ("warning", "broken-clients")}
    assert "Color.BLUE is new" in "\n".join(findings)
    for finding in findings:
        for twin in copy.copy(finding), copy.deepcopy(finding), pickle.loads(pickle.dumps(finding)):
            assert (type(twin), twin, vars(twin)) == (Finding, str(finding), vars(finding))


def test_the_manual_lists_every_code_with_its_severity():
    """This also fails if a kind is renamed, which would change its code."""
    rows = re.findall(r"\| ([^|]+) \| `([a-z-]+)` \|$", MANUAL.read_text(), re.MULTILINE)
    listed = {code: re.findall("warning|blocker", severity) for severity, code in rows}
    returned = {
        kind.code: [severity.name.lower()]
        for kind in FindingKind
        for severity in (kind.severity(changes_label=True), kind.severity(changes_label=False))
        if severity in (FindingSeverity.WARNING, FindingSeverity.BLOCKER)
    }
    assert listed == returned
