"""docs/TROUBLESHOOTING.md has an entry for each problem that the status can report.

The texts are found in the source: in the functions that report or list problems, and in the
functions that build a text for them.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
UNRELATED = re.compile(
    r"/(cli|engines|remote|runtime|shell|storage|syncobj|testing|transport)/|sqlite/(transfer|findings)"
)
REPORTS = re.compile(r"\b_?report\(|problems\.(replace|warn)\(|def \w*problems?\(|\bproblems = \(")
TEXT_CHARS_MIN = 25
PARTS = (
    *("If the host is the cause", "It waits for a", "To continue without the command"),
    *("To find the index", "To read or back up", "the members have not voted yet"),
    *(" Otherwise call correct_time", "not all members run", "the leader has not heard from"),
    *("…. Correct the script", "….… of a new machine has", "… functions and collations"),
    *(" Its earlier files are kept in", "has another migration for", "requires the argument"),
)
"""The beginnings of texts that are only a part of a problem, or only a log message."""
BUILDS_TEXT = re.compile(r"(^|str, |Iterator\[|\[tuple\[)str\b")
PAGE = (ROOT / "docs/TROUBLESHOOTING.md").read_text()
PROBLEMS = PAGE.partition("\n## States that differ\n")[2]
QUOTED = re.findall(r"^(?:### |\| )`([^`]+)`", PROBLEMS, re.MULTILINE)


def texts_in(node: ast.AST) -> Iterator[str]:
    """Yield the sentences in a function, except docstrings, exceptions and log messages."""
    match node:
        case ast.Expr(ast.Constant()) | ast.Raise():
            return
        case ast.Call(ast.Attribute(ast.Name("log"))):
            return
        case ast.JoinedStr(parts):
            text = "".join(each.value if isinstance(each, ast.Constant) else "…" for each in parts)
        case ast.Constant(str(text)):
            pass
        case _:
            for child in ast.iter_child_nodes(node):
                yield from texts_in(child)
            return
    if len(text) >= TEXT_CHARS_MIN:
        yield text


def parse_with_constants(source: str) -> ast.Module:
    """Parse a module, and put its constant texts into the f-strings that use them."""
    module = ast.parse(source)
    constants = {}
    for node in module.body:
        match node:
            case ast.AnnAssign(ast.Name(name), _, ast.Constant(str(text))):
                if len(text) >= TEXT_CHARS_MIN:
                    constants[name] = ast.Constant(text)
    for node in ast.walk(module):
        if isinstance(node, ast.JoinedStr):
            for place, part in enumerate(node.values):
                match part:
                    case ast.FormattedValue(ast.Name(name)) if name in constants:
                        node.values[place] = constants[name]
    return module


def problem_texts(sources: list[str]) -> set[str]:
    found, builders = [], {}
    for source in sources:
        lines = source.splitlines()
        for node in ast.walk(parse_with_constants(source)):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                if REPORTS.search("\n".join(lines[node.lineno - 1 : node.end_lineno])):
                    found.append(node)
                elif node.returns and BUILDS_TEXT.search(ast.unparse(node.returns)):
                    builders.setdefault(node.name, []).append(node)
    for function in found:  # grows with the functions that it calls
        for node in ast.walk(function):
            match node:
                case ast.Call(ast.Name(name) | ast.Attribute(_, name)):
                    found += builders.pop(name, [])
                case ast.Attribute(ast.Name("messages"), name):
                    found += builders.pop(name, [])
    return {text for function in found for text in texts_in(function)}


@pytest.fixture(scope="module")
def texts() -> set[str]:
    files = [
        path for name in ("consensus", "statemachines") for path in ROOT.glob(f"{name}/**/*.py")
    ]
    related = [path for path in files if not UNRELATED.search(f"/{path.relative_to(ROOT)}")]
    return problem_texts([path.read_text() for path in related])


def without_entry(texts: set[str]) -> list[str]:
    whole = [text for text in texts if not text.startswith(PARTS)]
    return [text for text in whole if not any(words in text for words in QUOTED)]


@pytest.mark.slow
def test_the_page_has_each_problem_and_no_other(texts: set[str]) -> None:
    missing = without_entry(texts)
    assert not missing, f"quote these in the page, or add them to PARTS: {missing}"
    assert [words for words in QUOTED if not any(words in text for text in texts)] == []


def test_a_new_problem_is_noticed() -> None:
    source = """
def describe(name) -> str:
    return f"the disk of {name} is made of paper"

def check(self):
    log.warning("this sentence is only in the log")
    self.problems.report("disk", describe("a"))
"""
    assert without_entry(problem_texts([source])) == ["the disk of … is made of paper"]
