"""Extracts the programs of a README."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def programs(readme: str) -> Sequence[str]:
    """Return the Python programs of a page."""
    return re.findall(r"```python\n(.*?)```", (ROOT / readme).read_text("utf-8"), re.DOTALL)


def save_programs(directory: Path, machine: str, program: str) -> None:
    """Save the two programs of a README under their names."""
    (directory / "counter.py").write_text(machine)
    (directory / "member.py").write_text(program)
