"""Public applications work on a group, and the manual lists those that were tried."""

import pytest

from tests.requirements import ROOT
from tests.statemachines.orm.applications.__main__ import APPLICATIONS, run


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["sqlite-utils", "dataset"])
def test_an_application_works(name, tmp_path):
    assert run(name, tmp_path / "log"), (tmp_path / "log").read_text()


def test_the_manual_names_the_versions_that_are_tried():
    page = (ROOT / "docs/library/DBAPI.md").read_text().lower()
    cells = page.replace(", ", " | ")  # a row can list several applications
    for name, application in APPLICATIONS.items():
        assert f"| {name} {application.requirements[0].partition('==')[2]} |" in cells
