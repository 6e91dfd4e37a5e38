"""Decodes stored values as a member would, and reports how a new program would change them.

In the stored JSON, a value that is not a plain JSON type has a *tag*. For the program's own
classes, the tag consists of a *family*, such as ``record``, and the class name. A *record* is an
instance of a class with named fields. Each class is compared with its ``Shape`` in the description
of the program that wrote the data. Programs list what they remove on purpose in ``__dropped__``.
"""

from __future__ import annotations

import enum
import functools
import inspect
from collections.abc import Callable, Container, Iterator, Mapping
from typing import Any, Final, NamedTuple

from consensus.codec import ClassTable, InvalidValue, Table, ValueCodec
from consensus.codec.kinds.conversions import SINCE_BY_TAG
from consensus.codec.kinds.models import PRIVATE
from consensus.codec.kinds.records import UNSET, fields_of
from consensus.codec.reading.decoding import CLASS_FAMILIES
from consensus.codec.references import ReadObjects
from consensus.codec.table.rows import RowGroup
from consensus.services.descriptions.findings import Change, Impact, file_of, or_drop
from consensus.services.descriptions.item_types import (
    KEY,
    has_type,
    is_one_of,
    item_hints_of,
    stored_items,
    type_text,
)
from consensus.services.descriptions.programs import MachineDescription
from consensus.services.descriptions.shapes import (
    Shape,
    fields_in,
    member_value,
    moved_members,
    oldest_name,
    replaced_fields,
    replacement,
)

_NO_SHAPE: Final = Shape(allowed=None, required=[])
_WITH_KEYS: Final = ("dict", "set", "frozenset")

_Retyped = list[tuple[str, list[str], list[str]]]
"""Fields whose annotation has changed, each with its old and its new types."""


class _Layout(NamedTuple):
    """What checking one record has found, reused for all with the same class and stored fields.

    Args:
        name: the name of the class.
        lost_field: the last stored field that the class no longer has, or "".
        retyped: the fields whose annotation has changed. Their values must still be checked.
    """

    name: str
    lost_field: str
    retyped: _Retyped


def changed_type(
    subject: str, value: Any, previous: list[str] | None, present: list[str] | None
) -> Change | None:
    """Return a change if an annotation has changed, and the stored ``value`` no longer fits it."""
    if not previous or not present or previous == present or is_one_of(value, present):
        return None
    return _retyped(subject, value, present)


def _retyped(subject: str, value: Any, present: list[str]) -> Change:
    return Change(
        f"{subject} is declared as {' | '.join(present)} now, but a stored value stays a "
        f"{type_text(value)}",
        "Accept both types, or declare a version and convert the values in its @migration",
        needs_migration=True,
    )


def changed_items(
    machine: str,
    kind: type,
    state: Mapping[str, Any],
    previous: MachineDescription,
    present: MachineDescription,
    codec: ValueCodec,
    migrated: Container[str] = (),
) -> Iterator[Change]:
    """Yield a change for each stored key or item that no longer fits its attribute's annotation.

    Of the tables in the ``migrated`` attributes, only the keys are checked.
    """
    for attribute, roles in present.get("item_types", {}).items():
        previous_types = previous.get("item_types", {}).get(attribute, {}).values()
        for before, (role, after) in zip(previous_types, roles.items(), strict=False):
            if attribute in migrated and role != KEY:
                continue
            if before and after and not set(before) <= set(after):
                subject = f"{role} of {machine}.{attribute}"
                hint = item_hints_of(kind)[attribute][role]
                for item in stored_items(state.get(attribute), role, codec):
                    if not has_type(item, hint):
                        yield _retyped(subject, item, after)


def reused_name(name: str) -> Change:
    """Return the finding for a field or attribute whose name an earlier release had dropped."""
    return Change(
        f"{name} was dropped, and now gets its old values back",
        "Choose another name, unless this is a rollback. A rollback with changed code must declare "
        "a higher version",
    )


class Inspector(ValueCodec):
    """A codec that reports changes while it decodes, and returns None for an undecodable value.

    While ``failures`` is 0, it returns the same values as the normal codec, so a member can load
    them without decoding the state again.

    Args:
        classes: the classes of the machine.
        previous, present: the descriptions of the program that wrote the values, and of this one.
        found: receives each change. A value that cannot be decoded is ``Impact.FATAL``.
    """

    def __init__(
        self,
        classes: ClassTable,
        previous: MachineDescription | None,
        present: MachineDescription,
        found: Callable[[Change, Impact], None],
    ) -> None:
        super().__init__(classes)
        self._previous: Mapping[str, Shape] = previous["classes"] if previous else {}
        self._previously_dropped = previous.get("dropped", []) if previous else []
        self._present = present["classes"]
        self._dropped = present.get("dropped", [])
        self._changed = {k for k, shape in self._previous.items() if shape != self._present.get(k)}
        self._found = found
        self._removed_field = ""
        """The last stored field that its class no longer has. Keys may have differed only in it."""
        self._unchanged: set[str] = set()
        """The tags whose values only need to be decoded, without further checks."""
        self._layouts: dict[tuple[str, ...], _Layout] = {}
        """By tag and stored fields, the records that only need their field types checked."""
        self.changed_classes: set[str] = set()
        """The changed classes of which values were read."""
        self.lost_fields: dict[str, bool] = {}
        """Each stored field that its class no longer has, and whether it was required."""
        self.failures = 0

    @functools.cached_property
    def _kinds(self) -> dict[str, type]:
        return self.classes.by_name()

    def object_of(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None = None) -> Any:
        if len(pairs) != 2 or not pairs[0][0] == pairs[1][0] == "$":
            return dict(pairs)
        (_, tag), (_, content) = pairs
        if tag in self._unchanged:
            try:
                return super().object_of(pairs, shared)
            except InvalidValue as error:
                return self._fail(tag, content, error)
        if self.failures and tag in ("rows", "table"):  # no member loads these values
            return Table()
        if type(content) is dict and (layout := self._layouts.get((tag, *content))):
            self._removed_field = layout.lost_field or self._removed_field
            try:
                value = super().object_of([pairs[0], ("$", dict(content))], shared)
            except InvalidValue as error:
                return self._fail(tag, content, error)
            if layout.retyped:
                self._check_types(layout.name, content, layout.retyped)
            return value
        return self._inspect(pairs, shared)

    def _inspect(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None) -> Any:
        """Decode and fully check a tagged value, and return it.

        ``pairs`` are the two items of its JSON object: the tag and the content. ``shared`` has the
        objects to which the snapshot refers more than once. The outcome is cached, so that later
        values with the same tag and fields can skip most of the check.
        """
        (_, tag), (_, content) = pairs
        family, name = self._split(tag)
        stored = dict(content) if type(content) is dict else content  # decoding may change it
        try:
            value = super().object_of(pairs, shared)
        except InvalidValue as error:
            return self._fail(tag, stored, error)
        if family in CLASS_FAMILIES and name in self._changed:
            self.changed_classes.add(name)
        elif tag in self.readers and tag not in _WITH_KEYS:
            self._unchanged.add(tag)
        if tag == "table":
            sizes = (len(part.orders) if type(part) is RowGroup else 1 for part in content)
            self._check_keys(sum(sizes), len(value))
        elif tag in _WITH_KEYS:
            self._check_keys(len(content[0] if tag == "dict" else content), len(value))
        elif family in CLASS_FAMILIES and name in self._changed and name in self._present:
            if isinstance(value, enum.Enum):
                self._check_member(name, value, stored)
            elif value is None:  # the codec reads every lost value so, if one member is dropped
                if change := self._lost_member(name, stored):
                    self._found(change, Impact.HARMFUL)
            elif type(stored) is dict and self._check_record(name, stored):
                lost, retyped = self._lost_field(name, stored), self._retyped_fields(name)
                self._layouts[tag, *stored] = _Layout(name, lost, retyped)
        return value

    def _split(self, tag: str) -> tuple[str, str]:
        """Return a tag's family and class name: ``("record", "Order")`` for "record Order".

        ``Box[int]`` becomes ``Box``, unless the old program's description has the full name.
        """
        family, _, name = tag.partition(" ")
        return family, name if name in self._previous else name.partition("[")[0]

    def _fail(self, tag: str, content: Any, error: InvalidValue) -> None:
        self.failures += 1
        self._found(self._undecodable(*self._split(tag), content, error), Impact.FATAL)

    def _undecodable(self, family: str, name: str, content: Any, error: InvalidValue) -> Change:
        present = self._present.get(name)
        if present is None and (family == "type" or name in SINCE_BY_TAG):
            return Change(
                f"the registration of {name} is missing",
                f"Keep the call of register_type, with name={name!r} after a rename, "
                f"{or_drop(name)}",
            )
        if present is None and family in CLASS_FAMILIES:
            return Change(
                f"the class {name} is missing",
                f"Keep it, declare a rename with `{name} = NewName` in "
                f"{file_of(self.classes.machine)}, {or_drop(name)}",
            )
        if present and (change := self._lost_member(name, content)):
            return change
        if present and type(content) is dict and (change := self._replacement(name, content)):
            return Change(change.text, f"{change.remedy}. A field that is new needs a default")
        return Change(str(error), "Make the class accept its stored values")

    def _lost_member(self, name: str, content: Any) -> Change | None:
        """Return a change if the enum ``name`` no longer has the stored value ``content``.

        Returns None if the program declares that member as dropped.
        """
        present = self._present[name]
        if "members" not in present:
            return None
        value = member_value(content, self)
        previous = self._previous.get(name, _NO_SHAPE).get("members", {})
        members = [member for member, each in previous.items() if each == value]
        owners = name, present.get("alias_of", name)
        if not members or any(f"{k}.{each}" in self._dropped for k in owners for each in members):
            return None
        return Change(
            f"{name} has no member with the value {value!r}, which {members[0]} had",
            f"Keep that value, map it in {name}._missing_, {or_drop(f'{name}.{members[0]}')}",
        )

    def _replacement(self, name: str, content: dict[str, Any]) -> Change | None:
        """Return a change if a stored record suggests an undeclared rename of a field.

        For example, the record has ``mail`` but no ``email``, and its class now has only ``email``.
        """
        previous, stored = self._previous.get(name, _NO_SHAPE), {*content, *content.get(UNSET, ())}
        dropped = [*self._dropped, *self._previously_dropped]
        removed, added = replaced_fields(name, previous, self._present[name], dropped)
        # A value that was stored before the declaration of a rename has a later name of its field.
        kind = self._kinds.get(name)
        oldest = {field: oldest_name(kind, field) for field in stored}
        removed = [field for field in removed if field in content and oldest[field] not in added]
        added = [field for field in added if field not in stored and field not in oldest.values()]
        if not removed or not added:
            return None
        return replacement(name, removed, added, kind)

    def _check_record(self, name: str, content: dict[str, Any]) -> bool:
        """Report how the new class changes one stored record.

        Returns True if other records with the same fields need only have their field types checked.
        """
        previous = self._previous[name]
        present = self._present[name]
        if replaced := self._replacement(name, content):
            self._found(replaced, Impact.HARMFUL)
        self._removed_field = self._lost_field(name, content) or self._removed_field
        for field in {*fields_in(previous)}.intersection(content):
            if oldest_name(self._kinds.get(name), field) not in fields_in(present):
                self.lost_fields[f"{name}.{field}"] = field in previous["required"]
        self._check_types(name, content, self._retyped_fields(name))
        computed = [field for field, default in present.get("private", {}).items() if not default]
        for field in computed:
            if field not in content.get(PRIVATE, ()) and field not in previous.get("private", ()):
                change = Change(
                    f"a stored {name} lacks the new private attribute {field}",
                    "Give it a constant default, or assign it in a @migration",
                )
                self._found(change, Impact.WARNING)
        missing = [] if replaced else self._missing_attributes(name, content)
        for field in missing:
            change = Change(
                f"__init__ of {name} assigns {field} now, but a stored instance lacks it",
                "Put an immutable default in the class body, or declare a version and assign it "
                "in its @migration",
                needs_migration=True,
            )
            self._found(change, Impact.WARNING)
        added = {*fields_in(present)}.intersection(content).difference(fields_in(previous))
        reused = {f"{name}.{field}" for field in added}.intersection(self._previously_dropped)
        for field in sorted(reused):
            self._found(reused_name(field), Impact.UNLESS_ROLLBACK)
        return not (replaced or reused or computed or missing or UNSET in content)

    def _missing_attributes(self, name: str, content: dict[str, Any]) -> list[str]:
        """Return the new attributes of an ordinary class that a stored instance cannot read."""
        kind, previous = self._kinds.get(name), self._previous[name]
        is_described = "fields" in previous or "attributes" in previous
        if kind is None or not is_described or fields_of(kind) or hasattr(kind, "__getattr__"):
            return []
        known = {oldest_name(kind, field) for field in (*fields_in(previous), *content)}
        renamed = getattr(kind, "__renamed_fields__", {})
        new = (renamed.get(it, it) for it in fields_in(self._present[name]) if it not in known)
        return [
            field
            for field in new
            if not hasattr(kind, field) or inspect.ismemberdescriptor(getattr(kind, field))
        ]

    def _retyped_fields(self, name: str) -> _Retyped:
        before, after = self._previous[name].get("types", {}), self._present[name].get("types", {})
        return [(k, before[k], after[k]) for k in after if before.get(k, after[k]) != after[k]]

    def _check_types(self, name: str, content: dict[str, Any], retyped: _Retyped) -> None:
        if self.failures:
            return
        for field, before, after in retyped:
            if field in content and (
                change := changed_type(f"{name}.{field}", content[field], before, after)
            ):
                self._found(change, Impact.WARNING)

    def _lost_field(self, name: str, content: dict[str, Any]) -> str:
        """Return the last field of a stored record that its class no longer has, or ""."""
        present = fields_in(self._present[name])
        stored = (field for field in reversed(fields_in(self._previous[name])) if field in content)
        return next((f"{name}.{field}" for field in stored if field not in present), "")

    def _check_member(self, name: str, member: enum.Enum, content: Any) -> None:
        stored = member_value(content, self)
        moved = moved_members(name, self._previous[name], self._present[name], self._dropped)
        for value, change in moved.items():
            is_part = isinstance(member, enum.Flag) and type(value) is int and content & value
            if value == stored or is_part:
                self._found(change, Impact.HARMFUL)

    def _check_keys(self, stored: int, distinct: int) -> None:
        """Report a collection that shrinks on loading, because a removed field made keys equal.

        For example, a set with ``Seat(row=1, number=1)`` and ``Seat(row=1, number=2)`` loses an
        item if ``number`` is removed. ``stored`` and ``distinct`` are the sizes before and after.
        """
        field = self._removed_field
        if distinct < stored and field and field not in self._dropped and not self.failures:
            change = Change(
                f"keys that differed only in the removed field {field} are equal now, so a "
                "collection loses items",
                f"Keep the field until a migration has changed the keys, {or_drop(field)}",
            )
            self._found(change, Impact.HARMFUL)
