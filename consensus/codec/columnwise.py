"""Decodes a result with many similar records, such as a page, one field at a time.

``ValueCodec.loads`` calls Python for each JSON object. Here the text is parsed without a hook, and
compiled code runs the loops over a *column*: the nodes that all records have in one place.
"""

from __future__ import annotations

import contextlib
import json
from collections import defaultdict, deque
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import chain, islice, repeat
from operator import add, itemgetter
from typing import Any, Final

from consensus.codec.kinds import models, records
from consensus.codec.kinds.forms import standard_form
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.reading.decoding import class_of_tag
from consensus.codec.values import ValueCodec
from consensus.runtime import fast_paths

CHARACTERS_MIN: Final = fast_paths.limit(2000, off=fast_paths.NEVER, large=0)
CHARACTERS_MAX: Final = 512 * 1024

_COLLECTIONS: Final = ('[{"$":"', '{"$":"dict"', '{"$":"tuple"')
_TAG: Final = "\x7f"
"""Replaces the first ``$`` of a tagged value, which a ``dict`` would lose. Texts escape it."""
_ESCAPED_TAG: Final = json.dumps(_TAG)
_UTC_TEXT: Final = '{"$":"timezone","$":{"$":"timedelta","$":[0,0,0]}}'
_parse: Final = json.JSONDecoder(parse_constant={"NaN": UTC}.__getitem__).decode
"""Reads ``NaN`` as UTC, whose own text is a third of the objects in many records."""

Column = list[Any]


def loads_columnwise(codec: ValueCodec, text: str) -> Any:
    """Return the same as ``codec.loads`` for a text of ``dumps``."""
    # Without a hook, ``json`` keeps the interpreter lock.
    is_suitable = CHARACTERS_MIN <= len(text) < CHARACTERS_MAX and text.startswith(_COLLECTIONS)
    if is_suitable and "NaN" not in text and not ("\\" in text and _ESCAPED_TAG in text):
        # An infinity fails here, and so does a dictionary whose first key is "$".
        with contextlib.suppress(Exception), no_garbage_collection():
            marked = text.replace(_UTC_TEXT, "NaN").replace('{"$":"', f'{{"{_TAG}":"')
            return _Columns(codec).values([_parse(marked)])[0]
    return codec.loads(text)


class _Columns:
    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec

    def values(self, nodes: Column) -> Column:
        """Return the values of some nodes; the same list if they are known to have no tags."""
        kinds = set(map(type, nodes))
        if list not in kinds and dict not in kinds:
            return nodes
        if len(kinds) > 1:
            return _by_label(nodes, list(map(type, nodes)), lambda _, part: self.values(part))
        if dict in kinds:
            return _by_label(nodes, list(map(dict.get, nodes, repeat(_TAG))), self._objects)
        items = list(chain.from_iterable(nodes))
        if (values := self.values(items)) is items:
            return nodes
        source = iter(values)
        return [list(islice(source, len(node))) for node in nodes]

    def _objects(self, tag: str | None, nodes: Column) -> Column:
        if tag is None:
            return self._dictionaries(nodes)
        contents = list(map(itemgetter("$"), nodes))
        found = _utc_times(contents) if tag == "datetime" else self._records(tag, contents)
        if found:
            return found
        contents = self.values(contents)
        read = self._codec.readers.get(tag)
        return [
            self._codec.object_of([("$", tag), ("$", content)]) if value is None else value
            for content, value in zip(contents, map(read or _unread, contents), strict=True)
        ]

    def _dictionaries(self, nodes: Column) -> Column:
        items = list(chain.from_iterable(map(dict.values, nodes)))
        if (values := self.values(items)) is items:
            return nodes
        source = iter(values)
        return [dict(zip(node, source, strict=False)) for node in nodes]

    def _records(self, tag: str, contents: Column) -> Column | None:
        """Return plain records whose contents have exactly their fields; None for other values."""
        if not tag.startswith(("class ", "record ")) or type(contents[0]) is not dict:
            return None
        kind: Any = class_of_tag(self._codec, tag)
        form = standard_form(kind)
        if not (form and form.is_record and records.is_plain(kind)):
            return None
        layout = records.layout_of(kind)
        names = [*layout.fields, models.GIVEN] if layout.is_model else [*layout.fields]
        if set(map(len, contents)) != {len(names)}:
            return None
        try:
            columns = {name: list(map(itemgetter(name), contents)) for name in names}
        except KeyError:
            return None
        if layout.is_model:
            columns["__pydantic_fields_set__"] = list(map(set, columns.pop(models.GIVEN)))
            columns["__pydantic_extra__"] = columns["__pydantic_private__"] = [None] * len(contents)
        found: Column = list(map(object.__new__, repeat(kind, len(contents))))
        assign: Any = setattr if kind.__setattr__ is object.__setattr__ else object.__setattr__
        for name, column in columns.items():
            deque(map(assign, found, repeat(name), self.values(column)), maxlen=0)
        return found


def _unread(content: Any) -> None:
    return None


def _by_label(nodes: Column, labels: Column, values_of: Callable[[Any, Column], Column]) -> Column:
    """Decode the nodes of each label together, and return the values in the order of the nodes."""
    if labels.count(labels[0]) == len(labels):
        return values_of(labels[0], nodes)
    parts = defaultdict(list)
    for label, node in zip(labels, nodes, strict=True):
        parts[label].append(node)
    sources = {label: iter(values_of(label, part)) for label, part in parts.items()}
    return list(map(next, map(sources.__getitem__, labels)))


def _utc_times(contents: Column) -> Column | None:
    """Return the datetimes if all are in UTC."""
    if list(map(itemgetter(slice(1, None)), contents)).count([UTC, 0]) < len(contents):
        return None
    texts = map(add, map(itemgetter(0), contents), repeat("+00:00"))
    return list(map(datetime.fromisoformat, texts))
