"""When an overloaded member leaves idle time for the others."""

import pytest

from consensus.hosting.status import lagging


@pytest.mark.parametrize(
    ("lag_s", "age_s", "is_behind"),
    [(0.5, 0, False), (0.5, 5, False), (3, 0, True), (3, 5, True), (60, 1, True), (3, 15, False)],
)
def test_only_a_recent_report_of_a_lag_counts(monkeypatch, lag_s, age_s, is_behind):
    """Each member applies ten commands per second."""
    members = lagging.LaggingMembers(lambda: [(now_s - age_s, 10 * (now_s - age_s - lag_s))])
    monkeypatch.setattr(lagging, "monotonic", lambda: now_s)
    for index in range(1000, 1300):
        now_s = index / 10
        verdict = members.is_any_behind(index)
    assert verdict == is_behind
