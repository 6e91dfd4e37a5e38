"""Messages are short, and name no file that an installed package lacks."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.group.failures import messages

ROOT = Path(__file__).resolve().parents[1]
WORDS_MAX = 50
NOT_INSTALLED = re.compile(
    r"\b[A-Z_]+\.md\b|(?<![\w/])(docs|examples|deploy|benchmarks)/|`make [a-z]"
)
NEEDS_CHECKOUT = ROOT / "chaos/mutants"
"""It runs the repository's tests, and writes pages of the manual."""


def texts(source: str) -> Iterator[str]:
    """Yield the strings that a user may see. A field of an f-string counts as one word."""
    module = ast.parse(source)
    if "=__doc__" in source:
        yield ast.get_docstring(module) or ""
    pending: list[ast.AST] = [module]
    while pending:
        match node := pending.pop():
            case ast.Expr(value=ast.Constant()):
                continue
            case ast.JoinedStr(values=parts):
                yield "".join(
                    str(it.value) if isinstance(it, ast.Constant) else "X" for it in parts
                )
                continue
            case ast.Constant(value=str(text)):
                yield text
            case ast.FunctionDef(decorator_list=decorators):
                if any(re.match(r"\w+\.(command|group)\(", ast.unparse(it)) for it in decorators):
                    yield ast.get_docstring(node) or ""
        pending.extend(ast.iter_child_nodes(node))


def violations(source: str) -> list[str]:
    """Return the texts that break a rule. Those with several lines, such as help, may be long."""
    return [
        text
        for text in texts(source)
        if NOT_INSTALLED.search(text) or ("\n" not in text and len(text.split()) > WORDS_MAX)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("package", ["consensus", "statemachines", "kvstore", "chaos"])
def test_messages_are_short_and_name_only_installed_files(package: str) -> None:
    paths = [it for it in (ROOT / package).rglob("*.py") if not it.is_relative_to(NEEDS_CHECKOUT)]
    assert [(path, text) for path in paths for text in violations(path.read_text())] == []


def test_messages_that_are_joined_from_parts_are_short() -> None:
    joined = [
        messages.halted(range(7, 8)),
        messages.halted(range(7, 9)),
        messages.needs_state(7, "MemoryError", ""),
        messages.has_applied_skipped(8, 7, ""),
        messages.awaits_repair("A page is damaged", [Path("kept")]),
        messages.paused_on_request(7),
    ]
    assert [text for text in joined if len(text.split()) > WORDS_MAX] == []


@pytest.mark.parametrize(
    "source",
    [
        'raise ValueError("see TABLES.md")',
        'log.warning(f"{name} ' + "word " * WORDS_MAX + '")',
        '@click.command()\ndef run():\n    """See examples/counter.py."""',
    ],
    ids=["page", "length", "help"],
)
def test_a_violation_is_found(source: str) -> None:
    assert violations(source)
