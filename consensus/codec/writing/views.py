"""The writer for views and pages of a table."""

from __future__ import annotations

from typing import Any, Final

from consensus.codec.current import is_in_query
from consensus.codec.kinds.levels import Level
from consensus.codec.references import tag_start
from consensus.codec.table.rows import GRAPH_START, SEPARATOR
from consensus.codec.table.view import NOT_STORABLE, TableView, stored_texts
from consensus.codec.writing.walk import Walk, Writer


def write_view(view: Any, walk: Walk) -> str:
    """Write a view as a dictionary. In the result of a query, its rows are their stored texts."""
    codec = walk.codec
    if codec.canonical or codec.owner or not codec.exact:
        raise TypeError(NOT_STORABLE)
    if is_in_query() and codec.level is Level.NEWEST and (texts := stored_texts(view)):
        pairs = SEPARATOR.join(texts)
        # Only the codec for rows reads a graph. The search for the word is several times as fast.
        if "graph" not in pairs or GRAPH_START not in pairs:
            items = pairs.split(SEPARATOR)
            return f"{tag_start('dict')}[[{','.join(items[::2])}],[{','.join(items[1::2])}]]}}"
    return walk.text(dict(view.items()))


VIEW_WRITERS: Final[dict[type, Writer]] = {TableView: write_view}
