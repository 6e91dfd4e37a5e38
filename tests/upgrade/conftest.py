"""Fixtures that repeat a test for each earlier release."""

import pytest

from tests.upgrade.make_samples import STORED
from tests.upgrade.releases import COMMITS, FIFTH_COMMIT, PREVIOUS_COMMIT, SIXTH_COMMIT, released


@pytest.fixture(params=[*COMMITS, FIFTH_COMMIT, SIXTH_COMMIT, PREVIOUS_COMMIT])
def old(request):
    """The programs of the release."""
    return released(request.param)


@pytest.fixture
def previous():
    """The programs of the previous release."""
    return released(PREVIOUS_COMMIT)


@pytest.fixture(params=[*COMMITS, FIFTH_COMMIT, SIXTH_COMMIT, PREVIOUS_COMMIT])
def samples(request):
    """The directory with the data of the release."""
    return STORED / request.param
