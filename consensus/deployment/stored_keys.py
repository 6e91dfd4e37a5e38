"""Finds the keys of pending timers that a new program would serialize differently.

Such a key is stored without its classes: a named tuple by the positions of its fields, and an enum
member by its value. If those change, a command can no longer cancel or replace the timer.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from consensus.machines.timers.pending import Timer
from consensus.services.descriptions.findings import Change, or_drop
from consensus.services.descriptions.shapes import Shape

_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*"|[()]|[^(),]+')


class ChangedKeys:
    """The changes to enums and named tuples that can alter a timer's key; false if none."""

    def __init__(
        self, previous: Mapping[str, Shape], present: Mapping[str, Shape], dropped: Collection[str]
    ) -> None:
        self._values: defaultdict[str, list[tuple[bool, Change]]] = defaultdict(list)
        self._tuples: list[tuple[list[list[str]], Change]] = []
        for name in sorted(previous.keys() & present.keys()):
            before, after = previous[name], present[name]
            if name in dropped:
                continue
            for member, value in before.get("members", {}).items():
                is_dropped = f"{name}.{member}" in dropped
                if after.get("members", {}).get(member, value) != value and not is_dropped:
                    change = Change(
                        f"{name}.{member} has another value, so a key with it finds no timer",
                        f"Restore its original value, {or_drop(f'{name}.{member}')}",
                    )
                    is_named = not before.get("equals_values", True)
                    self._values[json.dumps(value)].append((is_named, change))
            if after.get("is_tuple"):
                self._add_tuple(name, before, after)

    def _add_tuple(self, name: str, before: Shape, after: Shape) -> None:
        old, new = before.get("fields", []), after.get("fields", [])
        is_reordered = [each for each in old if each in new] != [k for k in new if k in old]
        if is_reordered or len(old) != len(new):
            change = Change(
                f"{name} had the fields ({', '.join(old)}), so a key of that class finds no timer",
                f"Keep these fields in this order until the timers have run, {or_drop(name)}",
            )
            types = [before.get("types", {}).get(field, []) for field in old]
            self._tuples.append((types, change))

    def __bool__(self) -> bool:
        return bool(self._values or self._tuples)

    def changes_of(self, timer: Timer) -> Iterator[Change]:
        """Yield the changes that may concern the key of a timer."""
        tuples: list[list[str]] = [[]]
        for token in _TOKEN.findall(timer.key):
            if token == ")":
                items = tuples.pop()
                for types, change in self._tuples:
                    if len(items) == len(types) and all(map(_may_be, items, types)):
                        yield change
                continue
            tuples[-1].append(token)
            if token == "(":
                tuples.append([])
            for is_named, change in self._values.get(token, ()):
                if not is_named or timer.enumerations != "":  # None: they were not recorded
                    yield change


def _may_be(token: str, types: list[str]) -> bool:
    """Return whether ``token``, one item of a serialized key, could be a named tuple's field.

    ``types`` names the types in the field's annotation. For example, the token ``42`` fits
    ``["int"]`` but not ``["str"]``. Any other annotation gives True.
    """
    if types == ["str"]:
        return token.startswith('"')
    return types != ["int"] or token.lstrip("-").isdigit()
