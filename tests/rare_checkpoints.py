"""A plugin that shows what relies on periodic checkpoints: ``-p tests.rare_checkpoints``.

The states of tests are so small that a checkpoint is due twice a second. An aged group waits for
many minutes. With this plugin, a member in the test process behaves as if its checkpoint were
infinitely large. A module can also import the fixture, which then applies to its tests.
"""

import pytest

from consensus.member.checkpoint_rule import CheckpointRule


def is_first(rule):
    return not rule._written.cost.size_bytes


@pytest.fixture(autouse=True)
def rare_checkpoints(monkeypatch):
    monkeypatch.setattr(CheckpointRule, "is_due", is_first)
