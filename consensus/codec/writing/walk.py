"""One pass over a value."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.codec.errors import add_step
from consensus.codec.interface import Codec
from consensus.codec.plain import SCALARS, dumps_json
from consensus.codec.references import References
from consensus.runtime import fast_paths

Writer = Callable[[Any, "Walk"], str]

quote: Final = json.encoder.encode_basestring_ascii

_LOOP_ITEMS_MAX: Final = fast_paths.limit(12, off=fast_paths.NEVER, large=0)
"""For more scalars than this, ``json`` is faster than a loop."""


class CyclicRow(Exception):
    """Ends the walk over a row that contains itself, and so has no text but its graph."""


class Walk:
    """What the writers share while they write one value.

    Attributes:
        row: the value, if it is the row of a table. Only rows use the following attributes.
        seen: the mutable objects so far by ``id``, as long as each is certainly in one place;
            otherwise None. It keeps them alive, so that no other object gets their ``id``.
        graph: the text with references, if the row has a mutable object in several places.
        unproven: while there is ``seen``, the parts of the text that may be unreadable, for example
            because reading them runs code of the program. The rest is certainly readable.
    """

    __slots__ = ("codec", "graph", "references", "row", "seen", "unproven", "writers")

    def __init__(
        self, codec: Codec, writers: Mapping[type, Writer], references: References | None
    ) -> None:
        self.codec = codec
        self.writers = writers
        self.references = references
        self.row: Any = None
        self.graph = ""
        self.seen: dict[int, Any] | None = None
        self.unproven: list[str] = []

    def note_mutable(self, value: Any) -> None:
        """Search a row for shared objects when it has this object for the second time."""
        seen = self.seen
        if seen is not None:
            key = id(value)
            if key in seen:
                self.search_shared()
            seen[key] = value

    def search_shared(self) -> None:
        """Set ``graph``. That takes further passes over the row, which most rows do not need."""
        self.seen = None
        self.graph, is_cyclic = self.codec.graph_text(self.row)
        if is_cyclic:
            raise CyclicRow

    def note_unproven(self, text: str, earlier_parts: int) -> None:
        """Add a text to ``unproven``. It contains all but the earlier parts, and replaces them."""
        if self.seen is not None:
            self.unproven[earlier_parts:] = [text]

    def text(self, value: Any) -> str:
        """Return the text of any value."""
        return self.writers[type(value)](value, self)

    def list_text(self, items: Any, step: str) -> str:
        """Return a JSON list. ``step`` names an item in the path of an error."""
        if len(items) > _LOOP_ITEMS_MAX and SCALARS.issuperset(map(type, items)):
            with contextlib.suppress(ValueError):  # an integer with too many digits
                return dumps_json(items)
        writers = self.writers
        texts = []
        try:
            for item in items:
                kind = type(item)
                texts.append(quote(item) if kind is str else writers[kind](item, self))
        except TypeError as error:
            add_step(error, step.format(""))
            raise
        return f"[{','.join(texts)}]"

    def object_text(self, items: dict[str, Any], step: str) -> str:
        """Return a JSON object. ``step`` is the format for a key in the path of an error."""
        if len(items) > _LOOP_ITEMS_MAX and SCALARS.issuperset(map(type, items.values())):
            with contextlib.suppress(ValueError):
                return dumps_json(items)
        writers = self.writers
        texts = []
        key = ""
        try:
            for key, item in items.items():
                kind = type(item)
                text = quote(item) if kind is str else writers[kind](item, self)
                texts.append(f"{quote(key)}:{text}")
        except TypeError as error:
            add_step(error, step.format(key))
            raise
        return f"{{{','.join(texts)}}}"
