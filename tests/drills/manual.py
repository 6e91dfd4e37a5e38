"""Reads the manual, whose advice the drills follow."""

import functools
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@functools.cache
def sections():
    """Return the text of each section of the users' manual, by ``PAGE.md#anchor``."""
    found = {}
    for page in (ROOT / "docs").glob("*/*.md"):
        _, *parts = re.split(r"^##+ (.*)", page.read_text(encoding="utf-8"), flags=re.MULTILINE)
        for title, text in zip(parts[::2], parts[1::2], strict=True):
            anchor = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
            if page.name != "ARCHITECTURE.md":
                found[f"{page.name}#{anchor}"] = text
    return found
