"""What the program of each member can apply, so that no call is logged that stops a member."""

from __future__ import annotations

import ast
import functools
import hashlib
import inspect
import sys
from collections.abc import Iterator, Mapping
from types import CodeType
from typing import Any, Final, NotRequired, TypedDict

from consensus.machines.adapter import Adapter
from consensus.machines.calls import Call
from consensus.machines.code import has_stable_commands, own_functions
from consensus.machines.durable import DurableAdapter
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.shapes import (
    Shape,
    changed_initial_values,
    changed_meaning,
    initial_values,
    missing_shape,
    shapes_of,
)
from consensus.machines.signatures import Method, matches_types

FORMAT: Final = 2
"""Rises when a release of Raftyard changes what it reports or hashes. 0.2.0 has no such key."""


class CommandDescription(TypedDict):
    """A command, with its arguments by every name that it accepts."""

    arguments: list[str] | None
    """None if it has ``**kwargs``."""
    required: list[list[str]]
    types: dict[str, list[str]]
    code: str


class MachineDescription(TypedDict):
    """A machine, with its commands by every name; None if it accepts other commands than calls."""

    commands: dict[str, CommandDescription] | None
    classes: dict[str, Shape]
    code: str
    environment: NotRequired[str]
    capabilities: NotRequired[list[str]]
    format: NotRequired[int]
    initial: NotRequired[dict[str, str]]
    """See ``initial_values``."""


Program = dict[str, MachineDescription]


def is_current(program: Program | None) -> bool:
    """Return whether a member has reported its program with this release or a later one."""
    return bool(program and all(each.get("format", 1) >= FORMAT for each in program.values()))


def describe_program(adapters: Mapping[str, Adapter]) -> Program:
    """Return the description of this member's machines."""
    return {name: _describe_machine(adapter) for name, adapter in adapters.items()}


def _describe_machine(adapter: Adapter) -> MachineDescription:
    if not isinstance(adapter, MethodAdapter) or not adapter.takes_only_calls:
        return {"commands": None, "classes": {}, "code": "", "format": FORMAT}
    kind = type(adapter.machine)
    commands = {
        name: _describe_command(kind, method)
        for method in adapter.table
        if method.mark.kind == "command"
        for name in (method.name, *method.mark.former_names)
    }
    classes = shapes_of(adapter.table.codec.classes)
    state = {} if adapter.is_durable or adapter.own.dump_state else adapter.dump_state()
    return {
        "commands": commands,
        "classes": classes,
        "initial": initial_values(state, adapter.table.codec.for_state_of(adapter.machine)),
        "format": FORMAT,
        "code": fingerprint(kind, "__init__"),
        "environment": str(adapter.store.environment())
        if isinstance(adapter, DurableAdapter)
        else "",
        "capabilities": sorted(adapter.store.own_capabilities())
        if isinstance(adapter, DurableAdapter)
        else [],
    }


def _describe_command(machine: type, method: Method) -> CommandDescription:
    current = {**{name: name for name in method.by_name}, **method.mark.former_arguments}
    takes_any = any(each.kind is each.VAR_KEYWORD for each in method.signature.parameters.values())
    return {
        "arguments": None if takes_any else sorted(current),
        "required": [
            sorted(name for name in current if current[name] == each)
            for each in sorted(method.required)
        ],
        "types": {
            name: [kind.__name__ for kind in method.types[each]]
            for name, each in current.items()
            if each in method.types
        },
        "code": fingerprint(machine, method.name),
    }


def missing_part(program: Program, name: str, call: Call | None) -> str:
    """Return what a program lacks to apply a call with decoded arguments, or ""."""
    if name not in program:
        return f"has no machine {name!r}"
    commands = program[name]["commands"]
    if commands is None or call is None:
        return ""
    command = commands.get(call.method)
    if command is None:
        return f"has no command {name}.{call.method}"
    for argument, value in call.arguments.items():
        if command["arguments"] is not None and argument not in command["arguments"]:
            return f"has no argument {argument!r} in {name}.{call.method}"
        if argument in command["types"] and not matches_types(value, command["types"][argument]):
            return f"accepts no {type(value).__name__} as {argument!r} of {name}.{call.method}"
    for names in command["required"]:
        if {*call.arguments, *(call.defaults or ())}.isdisjoint(names):
            return f"requires the argument {names[0]!r} of {name}.{call.method}"
    return call.tagged_text and missing_shape(call.tagged_text, program[name]["classes"])


def missing_capabilities(programs: Mapping[str, Program], name: str) -> Iterator[tuple[str, str]]:
    """Yield a member, and a capability of a machine that it lacks and another member has."""
    owned = {k: set(it[name].get("capabilities", ())) for k, it in programs.items() if name in it}
    for member, own in owned.items():
        yield from ((member, each) for each in sorted(set().union(*owned.values()) - own))


def changed_classes(before: Program, after: Program) -> Iterator[tuple[str, str]]:
    """Yield the name of each class whose stored values mean something else now, and a problem."""
    for machine in sorted(before.keys() & after.keys()):
        old, new = before[machine]["classes"], after[machine]["classes"]
        for name in sorted(old.keys() & new.keys()):
            if problem := changed_meaning(name, old[name], new[name]):
                yield name, problem


def changed_attributes(before: Program, after: Program) -> Iterator[str]:
    """Yield a warning for each attribute whose initial value has changed."""
    for name in sorted(before.keys() & after.keys()):
        old, new = before[name].get("initial", {}), after[name].get("initial", {})
        yield from changed_initial_values(name, old, new)


def changed_commands(one: Program, other: Program) -> Iterator[tuple[str, str]]:
    """Yield the machine and the name of each command whose code differs between two programs."""
    for name in one.keys() & other.keys():
        ours, theirs = one[name]["commands"] or {}, other[name]["commands"] or {}
        for method in ours.keys() & theirs.keys():
            if has_changed(ours[method]["code"], theirs[method]["code"]):
                yield name, method


def fingerprint(machine: type, method: str) -> str:
    """Return a hash of a method and of the functions that it names; see ``has_changed``.

    Comments, layout, docstrings, annotations and the names of parameters do not count. Neither does
    code with ``has_stable_commands``.
    """
    functions = own_functions(machine, [method])
    codes = [each.__code__ for each in functions if not has_stable_commands(each.__module__)]
    try:
        kind, texts = "source", sorted(map(_source_text, codes))
    except (OSError, SyntaxError):
        kind, texts = sys.implementation.cache_tag, sorted(map(_bytecode_text, codes))
    return f"{kind}:{hashlib.sha256(ascii(texts).encode()).hexdigest()[:16]}"


def has_changed(one: str, other: str) -> bool:
    """Return whether two fingerprints can be compared, and differ."""
    return one != other and one.partition(":")[0] == other.partition(":")[0]


@functools.lru_cache(maxsize=4096)
def _source_text(code: CodeType) -> str:
    """Return a function's syntax tree. ``ast.dump`` differs between versions of Python."""
    source = inspect.getsource(code)
    tree = ast.parse(f"if 1:\n{source}" if source[0].isspace() else source)
    definition = next((each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef)), tree)
    body = definition.body[ast.get_docstring(definition) is not None :]
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]

    def reduced(node: Any) -> Any:
        if isinstance(node, list):
            return [reduced(each) for each in node]
        if isinstance(node, ast.Name) and node.id in parameters:
            return parameters.index(node.id)
        if isinstance(node, ast.JoinedStr):  # some versions add empty parts
            return reduced([each for each in node.values if getattr(each, "value", 0) != ""])
        if not isinstance(node, ast.AST):
            return node
        fields = [each for each in ast.iter_fields(node) if each[1] not in (None, [])]
        return type(node).__name__, [(k, reduced(v)) for k, v in fields if k != "annotation"]

    return ascii(reduced(body))


def _bytecode_text(value: Any) -> str:
    if isinstance(value, CodeType):
        return ascii([value.co_code, value.co_names, *map(_bytecode_text, value.co_consts)])
    return ascii(sorted(map(ascii, value)) if isinstance(value, frozenset) else value)
