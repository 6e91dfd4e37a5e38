"""docs/API.md shows the current docstrings of every public name."""

import importlib
import re

import pytest

from docs import generate_api
from tests.upgrade.surface import _public


@pytest.fixture(scope="module")
def page():
    return generate_api.page()


def test_the_reference_is_current(page):
    is_current = generate_api.PAGE.read_text() == page
    assert is_current, "run `make docs`"


def section(page, place):
    """Return the text about a name, and about what it is an alias or a subclass of."""
    module, _, name = place.rpartition(".")
    chapter = page.partition(f"\n## {module}\n")[2].partition("\n## ")[0]
    text = chapter.partition(f"\n### {place}\n")[2].partition("\n### ")[0]
    text = text or "".join(re.findall(rf"^\| `{name}` \|.*", chapter, re.MULTILINE))
    linked = set(re.findall(r"\[`([\w.]+)`\]\(#", text)) - set(generate_api.MODULES)
    return text + "".join(section(page, other) for other in linked)


@pytest.mark.parametrize("module", generate_api.MODULES)
def test_every_public_name_and_member_is_described(page, module):
    imported, sections, missing = importlib.import_module(module), {}, []
    for path, _ in _public(imported):
        name, _, member = path.partition(".")
        member = member.removesuffix("_v0")  # PySyncObj's second name of a replicated method
        if not member:
            sections[name] = section(page, f"{module}.{name}")
        elif member in generate_api.INTERNAL.get(getattr(imported, name), ()):
            continue
        if not re.search(rf"[`.]{member}\b" if member else ".", sections[name]):
            missing.append(path)
    assert sections
    assert missing == []


def test_callbacks_of_the_engine_are_left_out(page):
    assert "Node.propose(" in page and "Node.committed(" not in page


def test_every_module_that_the_manual_imports_is_described():
    manual = "".join(path.read_text() for path in generate_api.PAGE.parent.glob("*.md"))
    imported = set(re.findall(r"^from ([\w.]+) import ", manual, re.MULTILINE))
    own = {name for name in imported if name.partition(".")[0] in generate_api.PACKAGES}
    assert "consensus" in own
    assert own <= set(generate_api.MODULES)
