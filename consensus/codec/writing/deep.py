"""The writer for values that nest so deep that the faster writers exceed the recursion limit.

Emulated old behaviour: it takes as many stack frames for each level as the writer of release 0.5,
so that every row which that release could store can still be written.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import repeat
from typing import Any

from consensus.codec import tags
from consensus.codec.errors import ITEM, add_step
from consensus.codec.interface import Codec
from consensus.codec.plain import SCALARS
from consensus.codec.references import References, tag_start
from consensus.codec.table.mapping import Table
from consensus.codec.writing.standard import write_scalar, write_set, write_table
from consensus.codec.writing.walk import Walk


class DeepWalk(Walk):
    """A pass that uses ``write_deep`` for all classes."""

    def __init__(self, codec: Codec, references: References | None) -> None:
        super().__init__(codec, defaultdict(lambda: write_deep), references)

    def list_text(self, items: Any, step: str) -> str:
        try:
            return f"[{','.join(map(write_deep, items, repeat(self)))}]"
        except TypeError as error:
            add_step(error, step.format(""))
            raise


def write_deep(value: Any, walk: Walk) -> str:
    """Return the text of any value. Moving a branch into a function would add a frame."""
    codec = walk.codec
    kind = codec.stored_type(type(value))
    if kind in SCALARS:
        return write_scalar(value, walk)
    references = walk.references
    start = ""
    if references and references.has(value):
        if reference := references.reference(value):
            return reference
        start = references.begin(value)
    if kind is list:
        text = walk.list_text(value, ITEM)
    elif kind is dict and codec.are_names(value):
        text = walk.object_text(value, ITEM)
    elif kind is Table:
        text = write_table(value, walk)
    elif kind in (set, frozenset):
        text = write_set(value, walk)
    else:
        tag, content = tags.split(codec, value)
        step = codec.step_into(kind)
        write_items = walk.object_text if isinstance(content, dict) else walk.list_text
        inner = write_deep(content, walk) if step == ITEM else write_items(content, step)
        text = f"{tag_start(tag)}{inner}}}"
    return f"{start}{text}{references.end(value)}" if references and start else text
