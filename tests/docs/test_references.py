"""Links, anchors and paths in the documentation lead to something that exists."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted(
    page.relative_to(ROOT)
    for pattern in ("*.md", "docs/**/*.md", "benchmarks/*.md", "examples/*.md")
    for page in ROOT.glob(pattern)
)
PACKAGES = ("consensus", "statemachines", "kvstore", "chaos", "tests", "benchmarks", "examples")


def anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as GitHub makes them."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-") for text in headings}


@pytest.mark.parametrize("page", PAGES, ids=str)
def test_links_lead_to_existing_pages_and_headings(page: Path) -> None:
    missing = []
    for link in re.findall(r"\]\(([^)\s]+)\)", (ROOT / page).read_text()):
        if link.startswith(("http://", "https://")):
            continue
        path, _, anchor = link.partition("#")
        target = (ROOT / page).parent / path if path else ROOT / page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            missing.append(link)
    assert not missing


@pytest.mark.parametrize("page", PAGES, ids=str)
def test_paths_of_the_source_tree_exist(page: Path) -> None:
    names = "|".join(PACKAGES)
    paths = re.findall(rf"`((?:{names}|docs|deploy)/[\w./-]+)`", (ROOT / page).read_text())
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_a_broken_link_is_found() -> None:
    assert "upgrade" in anchors(ROOT / "docs/kvstore/OPERATIONS.md")
    assert "no-such-heading" not in anchors(ROOT / "docs/kvstore/OPERATIONS.md")
