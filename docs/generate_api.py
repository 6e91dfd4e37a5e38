"""Writes docs/API.md from the docstrings of the library: ``make docs``."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import consensus
import statemachines
from consensus.client import Client, SyncClient
from consensus.engines.native import NativeEngine
from consensus.sync import SyncNode

PAGE = Path(__file__).with_name("API.md")


def exported(module: Any, names: str = "") -> list[Any]:
    return [getattr(module, name) for name in names.split() or module.__all__]


SECTIONS = {
    "Replicas and proxies": exported(consensus, "Replica proxy with_options Consistency"),
    "Machines": exported(consensus, "MethodMachine command query MachineSet StateMachine Entry"),
    "Clients": [Client, SyncClient],
    "Nodes": [SyncNode, *exported(consensus, "Node Handle NodeStatus EngineStatus"), NativeEngine],
    "Ready-made machines": exported(statemachines),
    "Exceptions": [
        each
        for each in exported(consensus)
        if isinstance(each, type) and issubclass(each, Exception)
    ],
}


def markdown(docstring: str) -> str:
    """Convert a docstring's literal blocks and its sections, such as ``Args:``."""

    def code(match: re.Match[str]) -> str:
        lead = f"{match[1]}:\n\n" if match[1] else ""
        return f"{lead}```py\n{textwrap.dedent(match[2]).strip()}\n```\n\n"

    def section(match: re.Match[str]) -> str:
        items = re.sub(r"^    (?=\S)", "- ", match[2], flags=re.M).replace("\n      ", "\n")
        return f"{match[1]}:\n\n{items}"

    text = docstring.replace("``", "`") + "\n"
    text = re.sub(r"^(.*)::\n((?:\n|    .*\n)+)", code, text, flags=re.M)
    text = re.sub(r"^((?:Args|Returns|Raises).*):\n((?:    .*\n)+)", section, text, flags=re.M)
    return text.strip()


def signature(name: str, function: Any) -> str:
    arguments = re.sub(r"^(self|cls)(, /)?(, )?", "", ast.unparse(function.args))
    prefix = "async " if isinstance(function, ast.AsyncFunctionDef) else ""
    result = "" if function.name == "__init__" else f" -> {ast.unparse(function.returns)}"
    return f"**`{prefix}{name}({arguments}){result}`**"


def describe(item: Any) -> Iterator[str]:
    """Yield the paragraphs about a class or function."""
    definition: Any = ast.parse(inspect.getsource(item)).body[0]
    name = item.__name__
    packages = [each.__name__ for each in (consensus, statemachines) if hasattr(each, name)]
    yield f"### {next(iter(packages), item.__module__)}.{name}"
    methods = []
    if isinstance(definition, ast.ClassDef):
        methods = [
            each
            for each in definition.body
            if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
        ]
        yield from (signature(name, each) for each in methods if each.name == "__init__")
        if issubclass(item, Exception):
            yield f"Subclass of `{item.__bases__[0].__name__}`."
    else:
        yield signature(name, definition)
    yield markdown(ast.get_docstring(definition) or "")
    for method in methods:
        if not method.name.startswith("_") and (text := ast.get_docstring(method)):
            yield signature(f"{name}.{method.name}", method)
            yield markdown(text)


def page() -> str:
    links = (f"[{title}](#{title.lower().replace(' ', '-')})" for title in SECTIONS)
    paragraphs = [
        "# API reference",
        "Generated from docstrings by `make docs`. [MACHINES.md](MACHINES.md) is the manual.",
        " ·\n".join(links),
    ]
    for title, items in SECTIONS.items():
        paragraphs += [f"## {title}", *(text for item in items for text in describe(item))]
    return "\n\n".join(paragraphs) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())
