"""Writes docs/API.md from the docstrings of the library: ``make docs``."""

from __future__ import annotations

import ast
import enum
import functools
import importlib
import inspect
import re
import textwrap
import types
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from consensus import Node
from consensus.engine import EngineHost
from consensus.operations import Operations

PAGE = Path(__file__).with_name("API.md")
MODULES = (
    *("consensus", "consensus.context", "consensus.errors", "consensus.client", "consensus.sync"),
    *("consensus.handle", "consensus.localgroup", "consensus.testing", "consensus.plugins"),
    *("statemachines", "statemachines.sqlite"),
    *("consensus.engines.native", "consensus.engines.local", "consensus.engines.pysyncobj"),
    *("consensus.syncobj", "consensus.syncobj.batteries", "consensus.syncobj.transport"),
    *("consensus.syncobj.utility", "kvstore.client", "chaos.api"),
)
"""The public modules. A name that several of them export is described in the first."""
PACKAGES = {name.partition(".")[0] for name in MODULES}
INTERNAL = {Node: {name for name in vars(EngineHost) if name[0] != "_"} | {"forked"}}
"""Methods that only the framework calls."""

Function = ast.FunctionDef | ast.AsyncFunctionDef
Places = dict[int, str]
"""The public name of each class and function, by its ``id``."""


def exports(module: types.ModuleType) -> dict[str, Any]:
    """Return the names in ``__all__``, or else the public ones that the module defines."""
    own = [
        name
        for name, value in vars(module).items()
        if name[0] != "_" and is_definition(value) and value.__module__ == module.__name__
    ]
    return {name: getattr(module, name) for name in getattr(module, "__all__", own)}


def is_definition(item: Any) -> bool:
    """Whether something is a class or function of this project."""
    is_code = inspect.isclass(item) or inspect.isfunction(item)
    return is_code and item.__module__.partition(".")[0] in PACKAGES


@functools.cache
def definitions(module: str) -> dict[str, Any]:
    """Return the syntax trees of a module's classes and functions; of overloads, the last."""
    body = ast.parse(inspect.getsource(importlib.import_module(module))).body
    return {each.name: each for each in body if isinstance(each, Function | ast.ClassDef)}


def definition_of(item: Any) -> Any:
    return definitions(item.__module__).get(item.__name__) if is_definition(item) else None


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
    text = re.sub(
        r"^((?:Args|Attributes|Yields|Returns|Raises).*):\n((?:    .*\n)+)",
        section,
        text,
        flags=re.M,
    )
    text = re.sub(r"^(?: *>>> .*\n)(?:.+\n)*", r"```pycon\n\g<0>```\n", text, flags=re.M)
    return text.strip()


def link(place: str) -> str:
    return f"[`{place}`](#{place.lower().replace('.', '')})"


def signature(name: str, function: Any) -> str:
    result = ast.unparse(function.returns) if function.returns else "Any"
    if any(ast.unparse(each).endswith("property") for each in function.decorator_list):
        return f"**`{name}: {result}`**"
    arguments = re.sub(r"^(self|cls)\b(, /)?(, )?", "", ast.unparse(function.args))
    prefix = "async " if isinstance(function, ast.AsyncFunctionDef) else ""
    suffix = "" if function.name == "__init__" else f" -> {result}"
    return f"**`{prefix}{name}({arguments}){suffix}`**"


def members(item: type, places: Places) -> dict[str, tuple[Any, str]]:
    """Return syntax tree and docstring of public members, also of bases without a section."""
    bases = [base for base in item.__mro__[1:] if id(base) in places]
    found = {}
    for owner in item.__mro__:
        if any(owner in base.__mro__ for base in bases) or not definition_of(owner):
            continue
        body, own = definition_of(owner).body, {}
        for each, following in zip(body, [*body[1:], ast.Pass()], strict=True):
            match each:
                case ast.Assign([ast.Name(name)], ast.Call(ast.Name("blocking"))):
                    method = vars(owner)[name].method
                    text = ast.get_docstring(ast.Module([following], [])) or inspect.getdoc(method)
                    found_tree = ast.parse(textwrap.dedent(inspect.getsource(method))).body[0]
                    each = ast.FunctionDef(**vars(found_tree))
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    text = ast.get_docstring(each)
                    if f"{name}.setter" in map(ast.unparse, each.decorator_list):
                        continue
                case ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]):
                    text = ast.get_docstring(ast.Module([following], []))
                case _:
                    continue
            is_new = (text and owner is item) or not any(hasattr(base, name) for base in bases)
            if name == "__init__" or (name[0] != "_" and is_new):
                is_operation = issubclass(owner, Operations) and name in vars(Operations)
                inherited = inspect.getdoc(getattr(Operations, name)) if is_operation else ""
                own[name] = (each, text or inherited or "")
        found |= {name: each for name, each in own.items() if name not in found}
    return {name: each for name, each in found.items() if name not in INTERNAL.get(item, ())}


def named_bases(item: type, places: Places) -> Iterator[type]:
    """Yield the nearest bases that have a section, or are Python's exceptions or enums."""
    for base in item.__bases__:
        if is_definition(base) and id(base) not in places:
            yield from named_bases(base, places)
        elif id(base) in places or issubclass(base, BaseException | enum.Enum):
            yield base


def attribute(tree: Any) -> str:
    """Return an attribute's definition, without a default that is computed."""
    text = ast.unparse(tree)
    return text.partition(" = ")[0] if isinstance(tree.value, ast.Call) else text


def describe_class(name: str, item: type, places: Places) -> Iterator[str]:
    found = members(item, places)
    if "__init__" in found:
        yield signature(name, found.pop("__init__")[0])
    bases = [
        link(places[id(base)]) if id(base) in places else f"`{base.__name__}`"
        for base in named_bases(item, places)
    ]
    if bases:
        yield f"Subclass of {' and '.join(bases)}."
    yield markdown(ast.get_docstring(definition_of(item)) or "")
    yield "\n".join(
        f"- `{attribute(tree)}` {' '.join(markdown(text).split())}".rstrip()
        for tree, text in found.values()
        if not isinstance(tree, Function)
    )
    for member, (tree, text) in found.items():
        if isinstance(tree, Function):
            yield signature(f"{name}.{member}", tree)
            yield markdown(text)


def describe(place: str, item: Any, places: Places) -> Iterator[str]:
    """Yield the paragraphs about a class or function."""
    name, definition = place.rpartition(".")[2], definition_of(item)
    yield f"### {place}"
    if inspect.isclass(item):
        yield from describe_class(name, item, places)
    else:
        yield signature(name, definition)
        yield markdown(ast.get_docstring(definition) or "")


def summary(item: Any, places: Places) -> str:
    """Describe an alias or a constant, in the same words on every Python."""
    if id(item) in places:
        return link(places[id(item)])
    if inspect.ismodule(item):
        return link(item.__name__) if item.__name__ in MODULES else "a module"
    if type(item) is not bool and isinstance(item, str | bytes | int | float):
        return f"`{item!r}`"
    if typing.get_origin(item) in (typing.Union, types.UnionType):
        return " or ".join(summary(each, places) for each in typing.get_args(item))
    if typing.get_origin(item) or inspect.isclass(item):
        return f"`{inspect.formatannotation(item)}`"
    return f"a `{type(item).__name__}`"


def describe_module(module: str, items: dict[str, Any], places: Places) -> Iterator[str]:
    own = [name for name, item in items.items() if places.get(id(item)) == f"{module}.{name}"]
    yield f"## {module}"
    yield " ·\n".join(link(f"{module}.{name}").replace(f"`{module}.", "`") for name in own)
    rows = [f"| `{name}` | {summary(items[name], places)} |" for name in items if name not in own]
    if rows:
        yield "\n".join(["| name | is |", "|---|---|", *rows])
    for name in own:
        yield from describe(f"{module}.{name}", items[name], places)


def page() -> str:
    modules = {name: exports(importlib.import_module(name)) for name in MODULES}
    places: Places = {}
    for module, items in modules.items():
        described = [(name, item) for name, item in items.items() if definition_of(item)]
        for name, item in sorted(described, key=lambda pair: pair[0] != pair[1].__name__):
            places.setdefault(id(item), f"{module}.{name}")
    paragraphs = [
        "# API reference",
        "Generated from docstrings by `make docs`. [MACHINES.md](MACHINES.md) is the manual.",
        "\n".join(f"- {link(module)}" for module in MODULES),
    ]
    for module, items in modules.items():
        paragraphs += describe_module(module, items, places)
    return "\n\n".join(filter(None, paragraphs)) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())
