"""Writes the constant defaults of new fields into stored rows, without decoding the rows.

The result is the text that decoding and encoding would give, because members of other releases do
that, and members compare the hashes of their texts. The text of a plain record depends only on its
tag and its attributes, which are sorted by name. So a new field is one insertion in each record.
Rows for which that is not certain are left to the decoder.
"""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Collection, Mapping
from operator import attrgetter
from typing import Any, Final, NamedTuple

from consensus.codec import ValueCodec
from consensus.codec.kinds import records
from consensus.codec.writing.walk import quote
from consensus.machines.state.stored_rows import accepts_old_types

_ABOUT_FIELDS: Final = dict.fromkeys(["fields", "required", "allowed", "defaults", "types"])
"""The keys of a shape that change with its fields."""
_UNSET: Final = f"{quote(records.UNSET)}:"
_SET: Final = re.compile(r'set","\$":(?=\[)')
"""Matches up to the items of a set or frozenset."""
_scan: Final = json.JSONDecoder().scan_once  # type: ignore[attr-defined]


class _Field(NamedTuple):
    name: str
    text: str
    """The name and the default, as they stand in a record's text."""


class _Insertion(NamedTuple):
    at: int
    text: str


class _Uncertain(Exception):
    """Only decoding and encoding can tell the text of some rows."""


class AddedFields:
    """The record classes of a machine that have only gained fields.

    Args:
        changed: the result of ``classes_to_decode`` for the descriptions ``stored`` and ``own``.
        codec: that of the machine.
    """

    def __init__(
        self, changed: Collection[str] | None, stored: Any, own: Any, codec: ValueCodec
    ) -> None:
        self._fields: dict[str, list[_Field]] = {}
        """The new fields of each such class, sorted by name."""
        kinds = codec.classes.by_name() if changed else {}
        # See ``classes_to_decode`` for the names that JSON escapes.
        for name in filter(str.isascii, kinds.keys() & set(changed or ())):
            names = _added_names(stored["classes"][name], own["classes"].get(name, {}))
            fields = None if names is None else _with_defaults(kinds[name], names, codec.for_rows())
            if fields is not None:
                self._fields[name] = fields
        self.other_classes = None if changed is None else set(changed) - self._fields.keys()
        """The changed classes whose values must be decoded; None for all values."""
        self.found_classes: set[str] = set()
        """The classes of which ``written_into`` has met records."""
        tags = "|".join(map(re.escape, self._fields))
        self._record = re.compile(rf'\{{"\$":"(?:class|record) ({tags})(?:","\$":\{{|\[)')
        """Matches a record up to its first attribute, or up to the type arguments of its class."""

    def written_into(self, text: str) -> str | None:
        """Return some rows with the new fields; None if they must be decoded."""
        if not self._fields:
            return text
        try:
            insertions = self._insertions(text)
        except _Uncertain:
            return None
        insertions.sort(key=attrgetter("at"))  # a record can be inside another one
        pieces: list[str] = []
        copied = 0
        for at, inserted in insertions:
            pieces += text[copied:at], inserted
            copied = at
        pieces.append(text[copied:])
        return "".join(pieces)

    def _insertions(self, text: str) -> list[_Insertion]:
        found = list(self._record.finditer(text))
        # Unset fields are listed in the order of their declaration, which may have changed.
        if found and (_UNSET in text or self._has_record_in_set(text)):
            raise _Uncertain
        insertions = []
        for record in found:
            if record[0].endswith("["):
                raise _Uncertain
            name = record[1]
            self.found_classes.add(name)
            insertions += _insertions_into(text, record.end(), self._fields[name])
        return insertions

    def _has_record_in_set(self, text: str) -> bool:
        """Return whether a set has such a record. A field can change the order of its items."""
        starts = (found.end() for found in _SET.finditer(text))
        return any(self._record.search(text, at, _scan(text, at)[1]) for at in starts)


def _insertions_into(text: str, at: int, fields: list[_Field]) -> list[_Insertion]:
    """Return the insertions for the record whose attributes begin at ``at``."""
    insertions = []
    is_empty = text[at] == "}"
    for field in fields:
        while text[at] != "}":
            name, colon = _scan(text, at)
            if name == field.name:  # the value of a field that was dropped earlier
                raise _Uncertain
            if name > field.name:
                insertions.append(_Insertion(at, f"{field.text},"))
                break
            at = _scan(text, colon + 1)[1]
            if text[at] == ",":
                at += 1
        else:
            insertions.append(_Insertion(at, field.text if is_empty else f",{field.text}"))
            is_empty = False
    return insertions


def _added_names(old: Mapping[str, Any], new: Mapping[str, Any]) -> set[str] | None:
    """Return the new fields in a shape; None if another change can concern a text or a check."""
    if "fields" not in old or "fields" not in new or new["runs_own_code"] or "alias_of" in new:
        return None
    added = {*new["fields"]} - {*old["fields"]}
    keeps_fields = {*old["fields"]} <= {*new["fields"]} and accepts_old_types(new, old)
    is_same_otherwise = _other_details(old, added) == _other_details(new, added)
    return added if keeps_fields and is_same_otherwise else None


def _other_details(shape: Mapping[str, Any], added: set[str]) -> dict[str, Any]:
    """Return a shape without what its fields decide."""
    *storage, slots = ast.literal_eval(shape["storage"])
    details = {"storage": storage, "slots": {*slots} - added, "has_dict": shape["allowed"] is None}
    return {**shape, **_ABOUT_FIELDS, **details}


def _with_defaults(kind: type, names: set[str], codec: ValueCodec) -> list[_Field] | None:
    """Return some fields of a class, unless a record needs more than their defaults' texts."""
    form = codec.form_of(kind)
    if form is None or form.family != "class" or not records.is_plain(kind):
        return None
    fields = []
    for name in sorted(names):
        default = records.layout_of(kind).fields[name]
        if default is None:
            return None
        try:
            text, _, _ = codec.row_texts(default())
            # A row whose records share a mutable default would become a graph.
            _, graph, _ = codec.row_texts([default(), default()])
        except Exception:  # the decoder reports it, if a stored record needs the default
            return None
        if graph:
            return None
        fields.append(_Field(name, f"{quote(name)}:{text}"))
    return fields
