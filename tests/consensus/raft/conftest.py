"""Options of the core's tests.

``pytest tests/consensus/raft --rewrite`` updates the golden traces. Review every changed line.
"""

from __future__ import annotations

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the switch that regenerates golden traces."""
    parser.addoption(
        "--rewrite", action="store_true", help="write the golden interaction traces anew"
    )
