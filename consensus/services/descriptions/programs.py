"""The description of a program: its machines with their commands, classes and attributes.

Members report it to each other, so that no call is logged that stops a member. Snapshots carry it,
so that a later program can tell what has changed. It is no part of the state or of its hashes.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, Final, NotRequired, TypedDict

from consensus import __version__
from consensus.codec.kinds.records import UNCHANGED, UNSET, with_stored_names
from consensus.codec.state.sharing import is_mutable
from consensus.codec.table.unique import names_of
from consensus.machines.commands.versions import PREFIX
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.rules.search import mistakes_of
from consensus.machines.signatures.encoding import Call
from consensus.machines.signatures.signatures import Method, matches_types
from consensus.machines.source.command_code import command_code_of
from consensus.machines.source.fingerprints import fingerprint, has_changed
from consensus.machines.source.scripts import scripts_of
from consensus.machines.source.whole_code import whole_code_of
from consensus.machines.state.attributes import attribute_names
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.item_types import ItemTypes, item_types_of
from consensus.services.descriptions.shapes import (
    Shape,
    annotated_types,
    changed_initial_values,
    changed_meaning,
    initial_values,
    instances_in,
    missing_shape,
    shapes_of,
)

FORMAT: Final = 2
"""Rises when a release of Raftyard changes what it reports or hashes. 0.2.0 has no such key."""


class CallDescription(TypedDict):
    """A command or query, with its arguments by every name that it accepts."""

    arguments: list[str] | None
    """None if it has ``**kwargs``."""
    required: list[list[str]]
    types: dict[str, list[str]]
    """The types that are checked."""


class CommandDescription(CallDescription):
    """A command."""

    annotations: NotRequired[dict[str, list[str]]]
    code: str


class MachineDescription(TypedDict):
    """A machine, with its commands by every name; None if it accepts other commands than calls."""

    commands: dict[str, CommandDescription] | None
    classes: dict[str, Shape]
    code: str
    environment: NotRequired[str]
    capabilities: NotRequired[list[str]]
    format: NotRequired[int]
    version: NotRequired[int]
    initial: NotRequired[dict[str, str]]
    """See ``initial_values``."""
    release: NotRequired[str]
    """The release of Raftyard. Release 0.3.0 has neither this key nor the following ones."""
    attributes: NotRequired[list[str]]
    dropped: NotRequired[list[str]]
    parts: NotRequired[dict[str, str]]
    """See ``CommandCode.hashes``. Release 0.4.0 has neither this key nor the following ones."""
    argument_classes: NotRequired[list[str]]
    """The classes that the annotations of the commands' parameters lead to."""
    item_types: NotRequired[ItemTypes]
    further_parts: NotRequired[dict[str, str]]
    """What ``WholeCode`` adds to ``parts``. Release 0.6.0 lacks this key and the next ones."""
    queries: NotRequired[dict[str, CallDescription]]
    query_classes: NotRequired[list[str]]
    """The ``argument_classes`` of the queries."""
    scripts: NotRequired[list[str]]
    """The digests of a database's SQL scripts. Release 0.8.0 does not have this key."""
    mistakes: NotRequired[dict[str, int]]
    """How many lines break a rule, by ``Mistake.kind``. Missing without source, and in 0.12.0."""
    unique: NotRequired[list[str]]
    """See ``unique_constraints_of``. Missing if there are none."""


Program = dict[str, MachineDescription]


def describe_program(router: Router) -> Program:
    """Return the description of this member's machines."""
    return {name: _describe_machine(router.with_methods.get(name)) for name in router.adapters}


def _describe_machine(adapter: MethodAdapter | None) -> MachineDescription:
    if adapter is None or not adapter.takes_only_calls:
        return {"commands": None, "classes": {}, "code": "", "format": FORMAT}
    kind = type(adapter.machine)
    commands = {
        name: _describe_command(kind, method)
        for method in adapter.table
        if method.mark.kind == "command"
        for name in (method.name, *method.mark.former_names)
    }
    for version in range(2, adapter.versions.declared + 1):
        commands[f"{PREFIX}{version}"]["code"] = adapter.versions.code(version)
    classes = shapes_of(adapter.table.codec)
    if adapter.initial_values is None:
        codec = adapter.table.codec.for_state_of(adapter.machine)
        attributes = _stored_attributes(adapter)
        adapter.initial_values = initial_values(attributes, codec)
        adapter.immutable_attributes = {
            name for name in adapter.initial_values if not is_mutable(attributes[name], codec)
        }
    functions = [method.function for method in adapter.table if method.mark.kind == "command"]
    queries = [method for method in adapter.table if method.mark.kind == "query"]
    parts = command_code_of(adapter.table).hashes
    in_arguments_of = adapter.table.codec.classes.in_arguments_of
    description: MachineDescription = {
        "commands": commands,
        "classes": classes,
        "initial": adapter.initial_values,
        "release": __version__,
        "attributes": sorted(
            {*attribute_names(kind), *adapter.initial_values} - {UNSET, UNCHANGED}
        ),
        "dropped": sorted(adapter.table.codec.classes.dropped_names()),
        "parts": parts,
        "further_parts": dict(sorted(whole_code_of(adapter.table).hashes.items() - parts.items())),
        "argument_classes": sorted(in_arguments_of(functions)),
        "queries": {
            name: _describe_call(method)
            for method in queries
            for name in (method.name, *method.mark.former_names)
        },
        "query_classes": sorted(in_arguments_of(method.function for method in queries)),
        "item_types": item_types_of(kind),
        "format": FORMAT,
        "version": adapter.versions.declared,
        "code": fingerprint(kind, "__init__"),
        "environment": adapter.environment(),
        "capabilities": adapter.capabilities(),
    }
    if scripts := scripts_of(adapter):
        description["scripts"] = list(map(scripts.digest, scripts.declared))
    if (mistakes := mistakes_of(adapter)) is not None:
        description["mistakes"] = dict(Counter(sorted(each.kind for each in mistakes)))
    if constraints := unique_constraints_of(adapter):
        description["unique"] = constraints
    return description


def unique_constraints_of(adapter: MethodAdapter) -> list[str]:
    """Return texts such as ``users(email, team)``, with the stored names of the attributes."""
    declared = with_stored_names(type(adapter.machine), adapter.unique.of(adapter))
    return sorted(
        f"{name}({', '.join(names_of(fields))})"
        for name, constraints in declared.items()
        for fields in constraints
    )


def _stored_attributes(adapter: MethodAdapter) -> Any:
    """Return the machine's attributes by name; none if it stores its state in its own way."""
    return {} if adapter.own.dump_state else adapter.storage.attributes(adapter.dump_state)


def _current_names(method: Method) -> dict[str, str]:
    """Return the present name of each argument, by every name that the method accepts."""
    names = sorted(method.by_name)  # equal programs get equal digests in all processes
    return {**{name: name for name in names}, **method.mark.former_arguments}


def _describe_command(machine: type, method: Method) -> CommandDescription:
    current, annotated = _current_names(method), annotated_types(method.function)
    return {
        "annotations": {k: annotated[each] for k, each in current.items() if each in annotated},
        **_describe_call(method),
        "code": fingerprint(machine, method.name),
    }


def _describe_call(method: Method) -> CallDescription:
    current = _current_names(method)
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
    }


def lost_calls(name: str, before: CallDescription, after: CallDescription) -> Iterator[str]:
    """Yield why a call that a method has accepted would fail, or lose an argument."""
    for argument in before["arguments"] or ():
        if after["arguments"] is not None and argument not in after["arguments"]:
            yield f"{name} has no argument {argument!r} any more"
        previous_types = set(before["types"].get(argument, ["object"]))
        if not previous_types.issubset(after["types"].get(argument, previous_types)):
            yield f"{name} refuses some former types of {argument!r}"
    for names in after["required"]:
        if set(names).isdisjoint(before["arguments"] or ()):
            yield f"{name} refuses calls without {names[0]!r}"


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
    if call.method.startswith(PREFIX) and has_changed(
        str(call.arguments.get("code")), command["code"]
    ):
        return f"has another migration for {name}.{call.method}"
    for argument, value in call.arguments.items():
        if command["arguments"] is not None and argument not in command["arguments"]:
            return f"has no argument {argument!r} in {name}.{call.method}"
        if argument in command["types"] and not matches_types(value, command["types"][argument]):
            return f"accepts no {type(value).__name__} as {argument!r} of {name}.{call.method}"
    for names in command["required"]:
        if {*call.arguments, *(call.defaults or ())}.isdisjoint(names):
            return f"requires the argument {names[0]!r} of {name}.{call.method}"
    return call.tagged_text and missing_shape(call.tagged_text, program[name]["classes"])


def misread_part(program: Program, own: Program, name: str, call: Call | None) -> str:
    """Return which argument of a call means something else to a program than to ``own``, or ""."""
    if call is None or not call.tagged_text or name not in own:
        return ""
    for changed, _ in changed_classes({name: own[name]}, program):
        if any(used == changed for used, _ in instances_in(call.tagged_text)):
            return f"gives the values of {changed} another meaning"
    return ""


def missing_capabilities(programs: Mapping[str, Program], name: str) -> Iterator[tuple[str, str]]:
    """Yield a member, and a capability of a machine that it lacks and another member has."""
    owned = {k: set(it[name].get("capabilities", ())) for k, it in programs.items() if name in it}
    for member, own in owned.items():
        yield from ((member, each) for each in sorted(set().union(*owned.values()) - own))


def changed_classes(before: Program, after: Program) -> Iterator[tuple[str, Change]]:
    """Yield the name of each class whose stored values mean something else now, and the change."""
    for machine in sorted(before.keys() & after.keys()):
        old, new = before[machine]["classes"], after[machine]["classes"]
        dropped = [*before[machine].get("dropped", ()), *after[machine].get("dropped", ())]
        for name in sorted(old.keys() & new.keys()):
            if change := changed_meaning(name, old[name], new[name], dropped):
                yield name, change


def changed_attributes(before: Program, after: Program) -> Iterator[str]:
    """Yield a warning for each attribute whose initial value has changed."""
    for name in sorted(before.keys() & after.keys()):
        old, new = before[name].get("initial", {}), after[name].get("initial", {})
        if before[name].get("version", 1) == after[name].get("version", 1):
            yield from changed_initial_values(name, old, new)


def unreadable_attributes(before: Program, adapters: Mapping[str, MethodAdapter]) -> Iterator[str]:
    """Yield a warning for each initial value that the machine's old version cannot read."""
    for name in sorted(before.keys() & adapters.keys()):
        adapter, previous = adapters[name], before[name]
        if adapter.versions.declared <= previous.get("version", 1):
            continue
        for attribute, value in _stored_attributes(adapter).items():
            with contextlib.suppress(TypeError, ValueError):  # ``check_state`` reports it
                if lack := missing_shape(adapter.table.codec.dumps(value), previous["classes"]):
                    yield (
                        f"the former release {lack}, which __init__ puts into {name}.{attribute}, "
                        "so it cannot read this member's snapshots. Create the value in the "
                        "migration"
                    )


def changed_commands(one: Program, other: Program) -> Iterator[tuple[str, str]]:
    """Yield the machine and the name of each command whose code differs between two programs.

    Commands of another version are expected to differ.
    """
    for name in one.keys() & other.keys():
        if one[name].get("version", 1) != other[name].get("version", 1):
            continue
        ours, theirs = one[name]["commands"] or {}, other[name]["commands"] or {}
        for method in ours.keys() & theirs.keys():
            if has_changed(ours[method]["code"], theirs[method]["code"]):
                yield name, method
