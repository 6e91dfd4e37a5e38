"""The writer for any tagged value."""

from __future__ import annotations

from typing import Any

from consensus.codec import tags
from consensus.codec.cycles import FILLED
from consensus.codec.errors import ITEM
from consensus.codec.kinds import records
from consensus.codec.kinds.forms import Form
from consensus.codec.references import tag_start
from consensus.codec.writing.walk import Walk


def write_tagged(value: Any, walk: Walk) -> str:
    """Return the tag and the content of a value, or raise ``TypeError`` if it is unsupported."""
    codec = walk.codec
    kind = codec.stored_type(type(value))
    if walk.seen is not None and (form := codec.form_of(kind)):
        if form.family in ("copy", "error"):
            walk.search_shared()  # the sorted content has copies, which hide shared objects
        elif has_identity(kind, form):
            walk.note_mutable(value)
    earlier_parts = len(walk.unproven)
    tag, content = tags.split(codec, value)
    step = codec.step_into(kind)
    if step == ITEM:
        inner = walk.writers[type(content)](content, walk)
    elif isinstance(content, dict):
        inner = walk.object_text(content, step)
    else:
        inner = walk.list_text(content, step)
    text = f"{tag_start(tag)}{inner}}}"
    walk.note_unproven(text, earlier_parts)
    return text


def has_identity(kind: type, form: Form) -> bool:
    """Return whether an instance in several places of a row stays one object."""
    if form.is_record:
        return not records.layout_of(kind).is_frozen
    return form.has_children or kind in FILLED or kind is bytearray
