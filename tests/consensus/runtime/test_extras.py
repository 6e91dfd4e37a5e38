"""The advice for a missing package suits the installed distribution, which is ``raftyard``."""

import importlib

import pytest

from consensus.runtime.extras import MissingExtra, needs_extra


@pytest.mark.parametrize(
    ("extra", "advice"), [("testing", "'raftyard[testing]'"), ("cli", "absent")]
)
def test_the_advice_adds_no_second_distribution(extra, advice):
    with pytest.raises(MissingExtra) as raised, needs_extra(extra):
        importlib.import_module("absent")
    assert str(raised.value) == f"absent is missing: pip install {advice}"
