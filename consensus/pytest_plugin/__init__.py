"""The fixture ``replica_group``.

This directory is also installed as ``_raftyard_consensus_plugin``, which every pytest session
loads. So only a fixture may import ``consensus``: a project can have its own module of that name.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from consensus.testing.group import ReplicaGroup


_UNSTORED_LOGGERS = ("consensus.methods.unstored", "statemachines.helpers")
"""They warn about data that a restart loses."""


@contextlib.contextmanager
def _showing_unstored_data(request: pytest.FixtureRequest) -> Iterator[None]:
    """Add those warnings to pytest's summary, because it shows the log of failed tests only.

    They bypass the warning filters, since ``-W error`` would fail a test for a harmless cache.
    """
    from consensus.runtime.logs import WARNING_LISTENERS

    texts: dict[str, None] = {}

    def listen(logger: str, event: str, fields: dict[str, Any]) -> None:
        if logger in _UNSTORED_LOGGERS:
            texts[event] = None

    WARNING_LISTENERS.append(listen)
    try:
        yield
    finally:
        WARNING_LISTENERS.remove(listen)
        line = (request.node.location[1] or 0) + 1
        for text in list(texts):
            warning = RuntimeWarning(text)
            message = warnings.WarningMessage(warning, RuntimeWarning, str(request.path), line)
            where = {"when": "runtest", "nodeid": request.node.nodeid, "location": None}
            request.config.hook.pytest_warning_recorded.call_historic(
                kwargs={"warning_message": message, **where}
            )


@pytest.fixture
def replica_group(request: pytest.FixtureRequest) -> Iterator[Callable[..., ReplicaGroup]]:
    """A function that starts a ``consensus.testing.ReplicaGroup``, which ends with the test."""
    from consensus.testing.group import ReplicaGroup

    with _showing_unstored_data(request), contextlib.ExitStack() as groups:

        def start(*machines: Any, **options: Any) -> ReplicaGroup:
            return groups.enter_context(ReplicaGroup(*machines, **options))

        yield start
