"""Replays a fixed history, and names its violation."""

from __future__ import annotations

from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject


def verdict(subject: Subject, *steps: Step, setup: Setup | None = None) -> str:
    """Return the kind of the violation. ``settle`` makes each step wait for a slow group."""
    history = History(setup or Setup(), [each for it in steps for each in (it, Step("settle"))])
    violation = Lifecycle(subject).replay(history).violation
    return violation.kind if violation else "correct"
