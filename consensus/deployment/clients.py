"""Finds the changes that break the clients of the old program.

There is one rule: the reader of a value must understand everything that its writer can send. An old
client writes calls, and reads results and events. No check can see which program the clients have,
or which methods they call, so each finding is a warning.

The check compares *descriptions*, which list a machine's methods and classes. A ``Shape`` is the
description of one class: its fields, or its enum members.
"""

from __future__ import annotations

import ast
import contextlib
from collections.abc import Collection, Iterator
from typing import Any

from consensus.codec.kinds.modules import package_of
from consensus.machines.commands.versions import PREFIX
from consensus.machines.signatures.signatures import Method, MethodTable
from consensus.machines.source.code import functions_of
from consensus.machines.source.fingerprints import definition_of
from consensus.machines.source.whole_code import whole_code_of
from consensus.runtime.annotations import ClassSearch, written_annotations
from consensus.services.descriptions.findings import Change, file_of
from consensus.services.descriptions.programs import CallDescription, MachineDescription, lost_calls
from consensus.services.descriptions.shapes import Shape, changed_meaning, fields_in


class ClientChanges:
    """Iterates over the changes to one machine that may break old clients.

    Args:
        table: the methods of the new program.
        previous, present: the machine's descriptions in the old and the new program.
        emitted: the names of the classes in stored events.
    """

    def __init__(
        self,
        table: MethodTable,
        previous: MachineDescription,
        present: MachineDescription,
        emitted: Collection[str],
    ) -> None:
        self._table = table
        self._previous = previous
        self._present = present
        self._emitted = {*emitted, *whole_code_of(table).emitted}
        self._kinds = table.codec.classes.by_name()
        self._dropped = [*previous.get("dropped", ()), *present.get("dropped", ())]
        self._previous_calls = _calls_in(previous, table.machine)

    def __iter__(self) -> Iterator[Change]:
        for text, need in (*self._in_calls(), *self._in_arguments()):
            yield _change(f"calls of former clients may fail: {text}", need)
        for text, need in self._in_results():
            yield _change(f"former clients may not read results or events: {text}", need)

    def _in_calls(self) -> Iterator[tuple[str, str]]:
        """Yield the method changes that make old calls fail, each with what clients must do."""
        calls = _calls_in(self._present, self._table.machine)
        for name, before in self._previous_calls.items():
            method = f"{self._table.machine.__name__}.{name}"
            if name not in calls:
                yield f"{method} is gone", "does not call it"
                continue
            for text in lost_calls(method, before, calls[name]):
                yield text, "makes only calls that both programs accept"

    def _in_arguments(self) -> Iterator[tuple[str, str]]:
        """Yield the breaking changes to argument classes, each with what clients must do."""
        names = {
            *self._previous.get("argument_classes", ()),
            *self._previous.get("query_classes", ()),
        }
        for name in sorted(names & self._previous["classes"].keys()):
            before, after = self._previous["classes"][name], self._present["classes"].get(name)
            if "alias_of" in before:  # no client writes this name
                continue
            if after is None:
                alias = f"`{name} = NewName` in {file_of(self._table.machine)}"
                yield f"the class {name} is gone", f"does not send it, or declare {alias}"
            elif change := changed_meaning(name, before, after, self._dropped):
                yield change.text, "does not send it, or keep the former names and values"
            elif "_missing_" not in getattr(self._kinds.get(name), "__dict__", ()):
                for member in _unknown_members(before, after):
                    yield f"{name} lacks the value of {member}", "does not send it"
                for field in _missing_fields(before, after):
                    yield f"{name}.{field} has no constant default", "sends that field"
                for field in _refused_fields(before, after):
                    yield f"{name}.{field} is gone", "does not send that field"

    def _in_results(self) -> Iterator[tuple[str, str]]:
        """Yield the breaking changes to result and event classes, each with what clients need."""
        for name in sorted(self._result_classes()):
            before, after = self._previous["classes"].get(name), self._present["classes"][name]
            if "alias_of" in after:  # no member writes this name
                continue
            if before is None and (former_name := self._former_name(self._kinds[name])):
                alias = f"`{name} = {former_name}` in {file_of(self._table.machine)}"
                yield f"{former_name} has the new name {name}", f"declares {alias}"
            elif before is None:
                yield f"the class {name} is new", "has that class, and also the former classes"
            elif change := changed_meaning(name, before, after, self._dropped):
                yield change.text, "does not read it, or keep the former names and values"
            else:
                for member in _unknown_members(after, before):
                    yield f"{name}.{member} is new", "has that member"
                for field in _missing_fields(after, before):
                    yield f"{name}.{field} is gone", "has a default for that field"

    def _former_name(self, kind: type) -> str:
        """Return the old program's name for a class, or "" if it did not have the class.

        After a rename that keeps the alias ``Person = Customer``, it is "Person" for ``Customer``.
        """
        names = (name for name, each in self._kinds.items() if each is kind)
        return next((name for name in names if name in self._previous["classes"]), "")

    def _result_classes(self) -> set[str]:
        """Return the names of the classes that old clients can receive in events and results."""
        # A class also stands for its subclasses and fields. Every SQL machine inherits classes that
        # lead to ``Exception``, so each new exception of the program would count as a result.
        known = {
            kind
            for kind in filter(self._former_name, self._kinds.values())
            if package_of(kind.__module__) not in ("builtins", "consensus", "statemachines")
        }
        kinds = {self._kinds[name] for name in self._emitted & self._kinds.keys()}
        for method in self._table:
            if method.name.startswith(PREFIX):
                continue
            if not self._previous_calls.keys().isdisjoint([method.name, *method.mark.former_names]):
                kinds |= _returned_classes(method, known)
            elif method.mark.kind == "query" and "queries" not in self._previous:  # it may be new
                kinds |= _returned_classes(method, known) & known
        return self._table.codec.classes.in_values_of(kinds)


def _change(text: str, need: str) -> Change:
    return Change(text, f"First deploy a release of the clients that {need}")


def _calls_in(machine: MachineDescription, kind: type) -> dict[str, CallDescription]:
    """Return the commands and queries that clients can call, by name.

    Migrations and SQL scripts are commands too, but only members propose them, so they are omitted.
    ``kind`` is the machine's class, which says how the scripts are named.
    """
    own = PREFIX, getattr(kind, "_raftyard_setup_prefix", PREFIX)
    calls = {**(machine["commands"] or {}), **machine.get("queries", {})}
    return {name: call for name, call in calls.items() if not name.startswith(own)}


def _returned_classes(method: Method, known: set[type]) -> set[type]:
    """Return the classes that a method can return: ``Order`` for ``-> list[Order]``, for example.

    With ``Any`` or ``object``, or a returned value without an annotation, it could be any class.
    The result then includes ``known``, the application's classes that both programs have.
    """
    annotations = written_annotations(method.function)
    if "return" not in annotations:
        return known if _returns_value(method) else set()
    named = set(ClassSearch().in_hints([annotations["return"]], method.function))
    return named if named.isdisjoint([Any, object]) else named | known


def _returns_value(method: Method) -> bool:
    for function in functions_of(method.function):
        with contextlib.suppress(OSError, SyntaxError):  # it has no source
            nodes = ast.walk(definition_of(function.__code__))
            return any(isinstance(node, ast.Return) and node.value for node in nodes)
    return True


def _unknown_members(writer: Shape, reader: Shape) -> list[str]:
    """Return the writer's enum members whose values the reader's enum does not have."""
    members = writer.get("members", {}) if "members" in reader else {}
    return [name for name, value in members.items() if value not in reader["members"].values()]


def _missing_fields(writer: Shape, reader: Shape) -> list[str]:
    """Return the fields that the reader requires, and the writer does not send."""
    inherited = reader.get("inherited_names", {})
    sent = {inherited.get(field, field) for field in fields_in(writer)}
    return [field for field in reader["required"] if field not in sent]


def _refused_fields(writer: Shape, reader: Shape) -> list[str]:
    """Return the fields that the writer sends, but for which the reader's class has no place.

    A class with ``__slots__``, for example, cannot hold additional fields. This matters only for
    arguments, because a client ignores unknown fields in a result.
    """
    if reader["allowed"] is None:
        return []
    accepted = {*reader["allowed"], *reader.get("inherited_names", ())}
    return [field for field in fields_in(writer) if field not in accepted]
