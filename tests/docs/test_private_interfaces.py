"""The list of private interfaces names each module that uses one."""

import ast
import re
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/project/PRIVATE_INTERFACES.md"
PACKAGES = ("consensus", "statemachines", "kvstore", "chaos")
UNSTABLE = re.compile(
    r"dis|opcode|co_code|co_names|co_consts|getrefcount|get_referents|get_referrers|scan_once"
    r"|encode_basestring\w*|are_private|reference_counts|__pydantic_\w+|__dataclass_params__"
)
"""These names have no leading underscore that would show that they are private."""
PRIVATE = re.compile(
    r"_(?!raftyard|[A-Z]\w*__|(exit|asdict|replace|make|fields|field_defaults)$)[^_]\w*[^_]"
)
"""It excludes mangled names, ``os._exit``, and the documented names of named tuples and enums."""


def scan(source):
    """Return the attributes and imports that a module uses, and the names that it defines."""
    used, defined = set(), set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(ast.Name("self" | "cls"), name, ast.Store()):
                defined.add(name)
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                defined.add(name)
            case ast.Name(name, ast.Store()):
                defined.add(name)
            case ast.Attribute(_, name) | ast.alias(name) | ast.ImportFrom(str(name)):
                used.update(name.split("."))
            case ast.Call(ast.Name("getattr" | "hasattr"), [_, ast.Constant(str(name)), *_]):
                used.add(name)
    return used, defined


def rows():
    """Yield the patterns for the names in each row of the page, and its files and folders."""
    for line in PAGE.read_text().splitlines():
        if line.startswith("|"):
            names, places = (re.findall("`(.*?)`", cell) for cell in line.split("|")[2:4])
            paths = [each if each.startswith(PACKAGES) else f"consensus/{each}" for each in places]
            yield [part for name in names for part in name.split(".")], tuple(paths)


def unlisted(sources):
    """Return each use of an unstable name, or of a private name from outside the project."""
    scanned, listed = {path: scan(source) for path, source in sources.items()}, list(rows())
    own = {name for _, defined in scanned.values() for name in defined}
    found = []
    for path, (used, _) in scanned.items():
        patterns = [name for names, places in listed if path.startswith(places) for name in names]
        for name in used:
            is_foreign = UNSTABLE.fullmatch(name) or (PRIVATE.fullmatch(name) and name not in own)
            if is_foreign and not any(fnmatchcase(name, pattern) for pattern in patterns):
                found.append(f"{name} in {path}")
    return sorted(found)


@pytest.mark.slow
def test_each_use_is_listed():
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    written = [path for path in paths if "_pb2" not in path.name]
    assert unlisted({path.relative_to(ROOT).as_posix(): path.read_text() for path in written}) == []


def test_each_listed_place_exists():
    assert [path for _, paths in rows() for path in paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize(
    "source",
    ["import dis", "from sys import getrefcount", "loop._new", "getattr(loop, '_new', None)"],
)
def test_a_new_use_is_found(source):
    assert len(unlisted({"consensus/codec/values.py": source})) == 1
