"""Functions that create the usual instances of one class from their contents.

A reader returns None for any other content, which ``decoding`` then handles.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any, Final

from consensus.codec.corrections import release_of_values
from consensus.codec.kinds import models, records
from consensus.codec.kinds.forms import Form
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import FIELDS_IN_DECLARED_ORDER

Reader = Callable[[Any], Any]

_new: Final = object.__new__
_assign: Final = object.__setattr__


def reader_of(kind: type, form: Form, *, is_sorted: bool) -> Reader | None:
    """Return the reader of a value class, if it has one. The content of a row ``is_sorted``."""
    if not fast_paths.ENABLED:
        return None
    if form.is_record and (records.is_simple(kind) or records.is_plain(kind)):
        return _record_reader(kind, is_sorted)
    if type(kind) is enum.EnumType:  # another metaclass may look members up in its own way
        return _enum_reader(kind)
    return None


def _enum_reader(kind: Any) -> Reader:
    members: dict[str | int, Any] = {}
    for member in kind:
        if type(member._value_) in (str, int):
            members.setdefault(member._value_, member)
    return lambda content: members.get(content) if type(content) in (str, int) else None


def _record_reader(kind: type, is_sorted: bool) -> Reader:
    layout = records.layout_of(kind)
    declared = dict.fromkeys(layout.fields)
    names = {*declared, models.GIVEN} if layout.is_model else set(declared)
    has_only_dict = records.is_plain(kind) and kind.__dictoffset__

    def read(content: Any) -> Any:
        if type(content) is not dict:
            return None
        if content.keys() != names:
            has_new_fields = not is_sorted and content.keys() < names
            return records.fill(_new(kind), content) if has_new_fields else None
        record: Any = _new(kind)
        if layout.is_model:
            models.take_bookkeeping(record, content)
        if is_sorted and FIELDS_IN_DECLARED_ORDER.applies_in(release_of_values()):
            content = declared | content
            # Only for rows, which are short-lived: a dictionary of its own needs more memory.
            if has_only_dict:
                _assign(record, "__dict__", content)
                return record
        for name, value in content.items():
            _assign(record, name, value)
        return record

    return read
