"""docs/API.md shows the current docstrings."""

import runpy

from tests.docs.test_references import ROOT


def test_the_reference_is_current():
    generator = runpy.run_path(str(ROOT / "docs" / "generate_api.py"))
    is_current = generator["PAGE"].read_text() == generator["page"]()
    assert is_current, "run `make docs`"
