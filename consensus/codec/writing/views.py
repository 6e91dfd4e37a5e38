"""The writers for views and pages of a table."""

from __future__ import annotations

from collections.abc import ItemsView, KeysView
from typing import Any, Final

from consensus.codec.current import is_in_query
from consensus.codec.kinds.levels import Level
from consensus.codec.references import tag_start
from consensus.codec.table.rows import GRAPH_START, SEPARATOR
from consensus.codec.table.view import (
    NOT_STORABLE,
    VIEW_CLASSES,
    TableView,
    content_of,
    stored_texts,
    view_of,
)
from consensus.codec.writing.general import write_tagged
from consensus.codec.writing.walk import Walk, Writer
from consensus.runtime import fast_paths


def write_view(value: Any, walk: Walk) -> str:
    """Write a view as a dictionary, and its keys, values or items as a list.

    In the result of a query, the keys and rows are their stored texts.
    """
    codec, view = walk.codec, view_of(value)
    if value is not view and not view._is_extended:
        return write_tagged(value, walk)  # it raises the error of earlier releases
    if codec.canonical or codec.owner or not codec.exact:
        raise TypeError(NOT_STORABLE)
    may_use_texts = fast_paths.ENABLED and is_in_query() and codec.level is Level.NEWEST
    if may_use_texts and (texts := stored_texts(view)):
        pairs = SEPARATOR.join(texts)
        # Only the codec for rows reads a graph. The search for the word is several times as fast.
        if "graph" not in pairs or GRAPH_START not in pairs:
            items = pairs.split(SEPARATOR)
            return _text_of(value, items[::2], items[1::2])
    return walk.text(content_of(value))


def _text_of(value: Any, keys: list[str], rows: list[str]) -> str:
    if type(value) is TableView:
        return f"{tag_start('dict')}[[{','.join(keys)}],[{','.join(rows)}]]}}"
    if isinstance(value, ItemsView):
        start = tag_start("tuple")
        rows = [f"{start}[{key},{row}]}}" for key, row in zip(keys, rows, strict=True)]
    return f"[{','.join(keys if isinstance(value, KeysView) else rows)}]"


VIEW_WRITERS: Final[dict[type, Writer]] = dict.fromkeys(VIEW_CLASSES, write_view)
