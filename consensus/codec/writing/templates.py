"""Writes records by filling in templates.

The tag of a plain record, the names in its content and their order depend only on its class and on
the names of its attributes. So ``tags.split`` takes the first such record apart, and the others
reuse its result. Reading a plain record only assigns these attributes, which cannot fail.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

from consensus.codec import tags
from consensus.codec.errors import add_step
from consensus.codec.kinds import models, records
from consensus.codec.references import tag_start
from consensus.codec.writing.general import write_tagged
from consensus.codec.writing.walk import Walk, Writer, quote

TEMPLATES_MAX: Final = 64
"""For one class. The names of an object's attributes can be data."""


class Template(NamedTuple):
    """The text of a record, without its values."""

    pieces: list[str]
    """Every second piece is the place for a value."""
    names: list[str]
    values_of: Callable[[Any], Sequence[Any]]
    """Takes the record's attributes, or the record if it has slots."""


def record_writer(kind: type) -> Writer:
    """Return the writer of a class for which ``records.is_plain`` holds."""
    layout = records.layout_of(kind)
    has_dict = bool(kind.__dictoffset__)
    templates: dict[tuple[Any, ...], Template | None] = {}

    def write(record: Any, walk: Walk) -> str:
        codec = walk.codec
        source = record.__dict__ if has_dict else record
        key = (codec.keeps_order, *source) if has_dict else ()
        if layout.is_model:
            source = source | models.bookkeeping_of(record)
            if models.has_more_than_fields(record):
                return write_tagged(record, walk)
        template = templates.get(key)
        if template is None and key not in templates and len(templates) < TEMPLATES_MAX:
            template = templates[key] = _template_of(record, walk)
        if template is None:
            return write_tagged(record, walk)
        try:
            values = template.values_of(source)
        except AttributeError:  # a slot is not set
            return write_tagged(record, walk)
        if codec.classes.indirect:
            tags.check_known_to_all(codec, kind)
        if not layout.is_frozen:
            walk.note_mutable(record)
        writers = walk.writers
        texts = []
        try:
            for value in values:
                value_type = type(value)
                texts.append(
                    quote(value) if value_type is str else writers[value_type](value, walk)
                )
        except TypeError as error:
            add_step(error, f".{template.names[len(texts)]}")
            raise
        pieces = template.pieces.copy()
        pieces[1::2] = texts
        return "".join(pieces)

    return write


def _template_of(record: Any, walk: Walk) -> Template | None:
    """Return the template for records like this one; None unless its attributes are its content."""
    layout = records.layout_of(type(record))
    tag, content = tags.split(walk.codec, record)
    attributes = records.stored_attributes(record).keys()
    expected = {*attributes, models.GIVEN} if layout.is_model else set(attributes)
    is_special = any(
        name in layout.managed or name in layout.caches or name.startswith("__")
        for name in attributes
    )
    if is_special or not content or content.keys() != expected:
        return None
    names = list(content)
    pieces = [f"{tag_start(tag)}{{{quote(names[0])}:", ""]
    for name in names[1:]:
        pieces += [f",{quote(name)}:", ""]
    pieces.append("}}")
    getter: Any = itemgetter(*names) if type(record).__dictoffset__ else attrgetter(*names)
    return Template(pieces, names, getter if len(names) > 1 else lambda source: [getter(source)])
