"""The entries of TROUBLESHOOTING.md, from the catalogue in ``consensus/problems/codes.py``."""

from __future__ import annotations

import ast
import inspect
import itertools
import re
import textwrap
from collections.abc import Iterator
from typing import Final

from consensus.problems import Code

COLUMNS: Final = 120

_SECTION: Final = re.compile(r"^    # -- (.*)\n((?:    # .*\n)*)    (\w+) =", re.MULTILINE)
"""A title, the lines of its introduction, and the name of its first code."""
_CODE_WORD: Final = re.compile(r"`[^`]*`|((?:--[\w-]+|@\w+|\w+(?:=\w+|\(\))|\w*_\w+))")
"""Words that Markdown must show as code, such as ``pause_at``, unless they are marked already."""


def markdown() -> str:
    return "\n\n".join(_blocks(inspect.getsource(Code)))


def _blocks(source: str) -> Iterator[str]:
    sections = {first: (title, lines) for title, lines, first in _SECTION.findall(source)}
    docstrings = _docstrings(source)
    for code in Code:
        if code.name in sections:
            title, comment = sections[code.name]
            yield f"## {title}"
            if comment:
                yield comment.replace("    # ", "").strip()
        meaning, *details = docstrings[code.name].split("\n\n")
        yield f"### `{code.value}`"
        yield f"{code.severity.title()}. {meaning}"
        yield _remedy(code)
        yield from details


def _docstrings(source: str) -> dict[str, str]:
    """Return the string after each assignment. Python does not keep these strings."""
    (catalogue,) = ast.parse(source).body
    assert isinstance(catalogue, ast.ClassDef)
    found = {}
    for pair in itertools.pairwise(catalogue.body):
        match pair:
            case ast.Assign(targets=[ast.Name(name)]), ast.Expr(ast.Constant(str(text))):
                found[name] = inspect.cleandoc(text).strip()
    return found


def _remedy(code: Code) -> str:
    text = _CODE_WORD.sub(lambda word: f"`{word[1]}`" if word[1] else word[0], code.remedy)
    return textwrap.fill(f"**Remedy:** {text}", COLUMNS, break_on_hyphens=False)
