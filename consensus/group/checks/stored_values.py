"""Decodes stored values as a member would, and notes what a new program does to them."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.codec import ClassTable, InvalidValue, Table, ValueCodec
from consensus.codec.decoding import CLASS_FAMILIES
from consensus.codec.records import UNSET
from consensus.codec.references import ReadObjects
from consensus.codec.table.keys import order_of
from consensus.group.checks.findings import Change, Impact, or_drop
from consensus.group.checks.programs import MachineDescription
from consensus.group.checks.shapes import (
    Shape,
    fields_in,
    member_value,
    moved_members,
    oldest_name,
    replaced_fields,
    replacement,
)

_NO_SHAPE: Final = Shape(allowed=None, required=[])


def changed_type(
    subject: str, value: Any, former: list[str] | None, present: list[str] | None
) -> Change | None:
    """Return the change of an annotation that a stored value no longer matches."""
    names = {kind.__name__ for kind in type(value).__mro__}
    if isinstance(value, int):
        names.add("float")
    if not former or not present or former == present or not names.isdisjoint(present):
        return None
    return Change(
        f"{subject} is declared as {' | '.join(present)} now, but a stored value stays a "
        f"{type(value).__name__}",
        "Accept both types, or convert the values in a migration",
    )


class Inspector(ValueCodec):
    """A codec that reports to ``found``, and reads a value that it cannot decode as None.

    Args:
        classes: the classes of the machine.
        former, present: the descriptions of the program that wrote the values, and of this one.
        found: receives each change. A value that cannot be decoded is ``Impact.FATAL``.
    """

    def __init__(
        self,
        classes: ClassTable,
        former: MachineDescription | None,
        present: MachineDescription,
        found: Callable[[Change, Impact], None],
    ) -> None:
        super().__init__(classes)
        self._former: Mapping[str, Shape] = former["classes"] if former else {}
        self._formerly_dropped = former.get("dropped", []) if former else []
        self._present = present["classes"]
        self._dropped = present.get("dropped", [])
        self._changed = {k for k, shape in self._former.items() if shape != self._present.get(k)}
        self._found = found
        self._kinds = classes.by_name()
        self._removed_field = ""
        """The last field that a value had and its class has lost. It may have told keys apart."""
        self.failures = 0

    def object_of(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None = None) -> Any:
        if len(pairs) != 2 or not pairs[0][0] == pairs[1][0] == "$":
            return dict(pairs)
        (_, tag), (_, content) = pairs
        if tag == "rows":  # the check needs only the keys, so no row is encoded again
            return tuple(key for key, _ in content)
        if tag == "table":
            parts = (each if type(each) is tuple else each[:1] for each in content)
            keys = [key for part in parts for key in part]
            if self._removed_field:
                self._check_keys(len(keys), len(set(map(order_of, keys))))
            return Table()
        family, _, name = tag.partition(" ")
        name = name if name in self._former else name.partition("[")[0]
        stored = dict(content) if type(content) is dict else content  # decoding may change it
        try:
            value = super().object_of(pairs, shared)
        except InvalidValue as error:
            self.failures += 1
            self._found(self._undecodable(family, name, stored, error), Impact.FATAL)
            return None
        if tag in ("dict", "set", "frozenset"):
            self._check_keys(len(content[0] if tag == "dict" else content), len(value))
        elif family in CLASS_FAMILIES and name in self._changed and name in self._present:
            if isinstance(value, enum.Enum):
                self._check_member(name, value, stored)
            elif value is None:  # the codec reads every lost value so, if one member is dropped
                if change := self._lost_member(name, stored):
                    self._found(change, Impact.HARMFUL)
            elif type(stored) is dict:
                self._check_record(name, stored)
        return value

    def _undecodable(self, family: str, name: str, content: Any, error: InvalidValue) -> Change:
        present = self._present.get(name)
        if present is None and family in CLASS_FAMILIES:
            return Change(
                f"the class {name} is missing",
                f"Keep it, declare a rename with `{name} = NewName` in the machine's module, "
                f"{or_drop(name)}",
            )
        if present and (change := self._lost_member(name, content)):
            return change
        if present and type(content) is dict and (change := self._replacement(name, content)):
            return Change(change.text, f"{change.remedy}. A field that is new needs a default")
        return Change(str(error), "Let the class accept its stored values")

    def _lost_member(self, name: str, content: Any) -> Change | None:
        """Return the change for a value that an enumeration has lost, unless it is dropped."""
        present = self._present[name]
        if "members" not in present:
            return None
        value = member_value(content, self)
        former = self._former.get(name, _NO_SHAPE).get("members", {})
        members = [member for member, each in former.items() if each == value]
        owners = name, present.get("alias_of", name)
        if not members or any(f"{k}.{each}" in self._dropped for k in owners for each in members):
            return None
        return Change(
            f"{name} has no member with the value {value!r}, which {members[0]} had",
            f"Keep that value, map it in {name}._missing_, {or_drop(f'{name}.{members[0]}')}",
        )

    def _replacement(self, name: str, content: dict[str, Any]) -> Change | None:
        """Return the change if a record has a field that is gone, and lacks a new one."""
        former, stored = self._former.get(name, _NO_SHAPE), {*content, *content.get(UNSET, ())}
        dropped = [*self._dropped, *self._formerly_dropped]
        removed, added = replaced_fields(name, former, self._present[name], dropped)
        # A value that was stored before the declaration of a rename has a later name of its field.
        kind = self._kinds.get(name)
        oldest = {field: oldest_name(kind, field) for field in stored}
        removed = [field for field in removed if field in content and oldest[field] not in added]
        added = [field for field in added if field not in stored and field not in oldest.values()]
        if not removed or not added:
            return None
        return replacement(name, removed, added, kind)

    def _check_record(self, name: str, content: dict[str, Any]) -> None:
        former, present = self._former[name], self._present[name]
        if change := self._replacement(name, content):
            self._found(change, Impact.HARMFUL)
        for field in fields_in(former):
            if field in content and field not in fields_in(present):
                self._removed_field = f"{name}.{field}"
        for field, types in present.get("types", {}).items():
            if field in content and not self.failures:
                before = former.get("types", {}).get(field)
                if change := changed_type(f"{name}.{field}", content[field], before, types):
                    self._found(change, Impact.WARNING)

    def _check_member(self, name: str, member: enum.Enum, content: Any) -> None:
        stored = member_value(content, self)
        moved = moved_members(name, self._former[name], self._present[name], self._dropped)
        for value, change in moved.items():
            is_part = isinstance(member, enum.Flag) and type(value) is int and content & value
            if value == stored or is_part:
                self._found(change, Impact.HARMFUL)

    def _check_keys(self, stored: int, distinct: int) -> None:
        field = self._removed_field
        if distinct < stored and field and field not in self._dropped and not self.failures:
            change = Change(
                f"keys that differed only in the removed field {field} are equal now, so a "
                "collection loses items",
                f"Keep the field until a migration has changed the keys, {or_drop(field)}",
            )
            self._found(change, Impact.HARMFUL)
