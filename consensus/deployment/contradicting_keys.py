"""Finds stored keys that no call with a correct argument can reach.

Before release 0.13, a JSON caller could pass a ``str`` for ``account: UUID``, and the command then
stored it as a key. Now the command gets a ``UUID``, which is another key.
"""

from __future__ import annotations

import ast
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from consensus.codec.kinds.records import with_stored_names
from consensus.errors import InvalidCommand
from consensus.machines.signatures.arguments import Converter
from consensus.machines.signatures.matching import Expected
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import functions_of
from consensus.machines.source.fingerprints import definition_of
from consensus.runtime.annotations import type_text
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.item_types import KEY, item_hints_of, stored_items

_KEYED_METHODS: Final = ("get", "pop", "setdefault", "add", "discard", "remove")


def contradicting_keys(table: MethodTable, state: Mapping[str, Any]) -> Iterator[Change]:
    """Yield a change for each attribute and class of keys that contradict an annotation.

    That is the annotation of the attribute or, without one, of the parameters used as its keys.
    """
    declared = {
        attribute: hint
        for attribute, roles in item_hints_of(table.machine).items()
        for role, hint in roles.items()
        if role == KEY or isinstance(state.get(attribute), set | frozenset)
    }
    used = with_stored_names(table.machine, _hints_of_used_keys(table))
    for attribute, hints in (used | {name: [hint] for name, hint in declared.items()}).items():
        expected = [*map(Expected, hints)]
        counts = Counter(
            type(key).__name__
            for key in stored_items(state.get(attribute), KEY, table.codec)
            if all(each.mismatch([key]) for each in expected)
            and (attribute in declared or any(_is_json_of(key, hint) for hint in hints))
        )
        for kind, count in counts.items():
            yield Change(
                f"{table.machine.__name__}.{attribute} has keys of type {kind} ({count:,}), which "
                f"no call finds with an argument of type {' | '.join(map(type_text, hints))}",
                "Correct the annotation, or declare a version and convert the keys in its "
                "@migration",
            )


def _is_json_of(key: Any, hint: Any) -> bool:
    """Return whether a JSON caller could have meant this key. Other code may store other keys."""
    with suppress(InvalidCommand):
        Converter().by_hints("", {"key": hint}, {"key": key})
        return True
    return False


def _hints_of_used_keys(table: MethodTable) -> dict[str, list[Any]]:
    """Return, by attribute, the annotations of the parameters that methods use as its keys."""
    hints: defaultdict[str, list[Any]] = defaultdict(list)
    for method in table:
        for function in functions_of(method.body):
            with suppress(OSError, SyntaxError):  # a build without source
                for attribute, name in _keyed_uses(definition_of(function.__code__)):
                    hint = method.annotated.hint(name) if name in method.by_name else Any
                    if hint is not Any and hint not in hints[attribute]:
                        hints[attribute].append(hint)
    return hints


def _keyed_uses(definition: ast.AST) -> Iterator[tuple[str, str]]:
    """Yield the two names in ``self.users[key]``, ``self.users.get(key)`` and similar forms."""
    for node in ast.walk(definition):
        match node:
            case ast.Subscript(owner, key) | ast.Compare(key, [ast.In() | ast.NotIn()], [owner]):
                pass
            case ast.Call(ast.Attribute(owner, name), [key, *_]) if name in _KEYED_METHODS:
                pass
            case _:
                continue
        match owner, key:
            case ast.Attribute(ast.Name("self"), attribute), ast.Name(parameter):
                yield attribute, parameter
