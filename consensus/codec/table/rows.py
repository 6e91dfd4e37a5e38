"""The serialized content of a ``Table``, and its hash.

A row's *text* is the JSON of its key, a newline, and the JSON of the row. The table's hash is the
sum of the hashes of all texts, so changing a row updates it without reading the other rows.

A snapshot has the texts in groups::

    {"$":"table","$":[{"$":"rows","$":[["ann",31],["bob",47]]}, ...]}

Other texts, such as results, have the pairs of key and row directly in the list.

A row that has a mutable object in several places is a *graph*. Its text has a hash, and a string
with the row's own ``references``, so that the text means the same in any snapshot::

    {"$":"graph","$":["9f86d0...","TEXT WITH REFERENCES"]}
"""

from __future__ import annotations

import functools
import hashlib
import json
import operator
from collections.abc import (
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from itertools import islice, repeat
from typing import TYPE_CHECKING, Any, Final, Protocol
from uuid import UUID

import attrs

from consensus.codec.corrections import release_of_values
from consensus.codec.pieces import nests_deeper
from consensus.codec.table import rowtree
from consensus.codec.table.keys import order_of
from consensus.codec.table.rowtree import Order, Tree
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import ATOMIC_COMMANDS
from consensus.statemachine import run_steps

if TYPE_CHECKING:
    from consensus.codec.table.index import Indexes, TextReader

ROW_DEPTH_MAX: Final = 100
GROUP_CHARACTERS: Final = 16 * 1024
GRAPH_START: Final = '{"$":"graph","$":["'

SEPARATOR: Final = "\n"
"""Separates the key from the row in a text. The codec's JSON never contains a raw newline."""
_GRAPH_ROW: Final = SEPARATOR + GRAPH_START
UNWRITTEN: Final = ""
"""The placeholder text of a new row that has not been encoded yet."""
_NO_INDEXES: Final[Indexes] = {}

_UUID_START: Final = '{"$":"UUID","$":"'
_UUID_DIGITS: Final = slice(len(_UUID_START), len(_UUID_START) + len(str(UUID(int=0))))
_UUID_END: Final = '"}'
_UUID_RANK: Final = order_of(UUID(int=0))[0]
_scan: Final = json.JSONDecoder().scan_once  # type: ignore[attr-defined]


class RowCodec(Protocol):
    """The part of ``ValueCodec`` that tables use."""

    @property
    def fields(self) -> TextReader: ...
    def dumps(self, value: Any) -> str: ...
    def row_texts(self, row: Any) -> tuple[str, str, Sequence[str] | None]: ...
    def loads(self, text: str) -> Any: ...
    def graph_text(self, value: Any) -> tuple[str, bool]: ...


def digest_of(text: str | None) -> int:
    """Return the hash of a key and its row. It ignores whether equal objects are one object."""
    if not text:
        return 0
    if _GRAPH_ROW in text:
        return int(text.partition(_GRAPH_ROW)[2].partition('"')[0], 16)
    return int.from_bytes(hashlib.sha256(text.encode()).digest())


def _new_key_text(key: Any, codec: RowCodec) -> str:
    """Serialize a key, or raise ``TypeError`` if a snapshot would turn it into another key.

    JSON reads a high surrogate and a low one as a single character. The row would then replace the
    one with that character in its key, but only on members that have loaded a snapshot.
    """
    text = codec.dumps(key)
    is_checked = "\\ud" in text and ATOMIC_COMMANDS.applies_in(release_of_values())
    if is_checked and order_of(codec.loads(text)) != order_of(key):
        raise TypeError(
            "a key of a Table cannot have the two halves of a Unicode surrogate pair. Join them "
            'with text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")'
        )
    return text


def _pair_text(key_text: str, row: Any, codec: RowCodec, shares: bool) -> tuple[str, Sequence[str]]:
    """Return a row's text, and the JSON values in it that the caller must test by decoding.

    Strings and numbers always decode, but an instance of a user's class, for example, may not. With
    ``shares``, an object that appears several times in the row is still one object after decoding.
    """
    row_text, graph, unproven = codec.row_texts(row) if shares else (codec.dumps(row), "", None)
    if graph:
        digest = digest_of(f"{key_text}{SEPARATOR}{row_text}")
        row_text = f'{GRAPH_START}{digest:x}",{json.dumps(graph)}]}}'
    if unproven is None:
        unproven = [row_text] if '{"$":' in row_text else []
    return f"{key_text}{SEPARATOR}{row_text}", unproven


def _check_pair(text: str, unproven: Sequence[str], codec: RowCodec) -> None:
    """Raise ``TypeError`` if a serialized row is nested too deeply, or cannot be decoded again.

    Such a row would make every later snapshot unreadable. ``unproven`` has the fragments of
    ``text`` that are not already known to decode.
    """
    if len(text) > ROW_DEPTH_MAX and nests_deeper(text.encode(), ROW_DEPTH_MAX):
        raise TypeError(f"a row of a Table nests deeper than {ROW_DEPTH_MAX} levels")
    if unproven:
        try:
            codec.loads(f"[{','.join(unproven)}]")
        except MemoryError:
            raise
        except Exception as error:
            raise TypeError(f"a row of a Table could not be read back: {error}") from None


@functools.cache
def _index_updater() -> Callable[..., Indexes]:
    """Import and return ``index.changed``, which updates the indexes after a row has changed.

    The import is lazy because clients never need it, and cached because it would run for each row.
    """
    from consensus.codec.table import index

    return index.changed


@attrs.define(eq=False, weakref_slot=False, on_setattr=attrs.setters.NO_OP)
class Rows:
    """An immutable version of a table's content. Only the cache ``indexes`` is ever reassigned."""

    tree: Tree = rowtree.EMPTY
    size: int = 0
    digest: int = 0
    """The sum of the hashes of all texts."""
    indexes: Indexes = _NO_INDEXES
    """The indexes built so far. Versions share this dictionary, so replace it instead of changing
    it."""

    def with_text(
        self, order: Order, old: str | None, new: str | None, codec: Any, row: Any = None
    ) -> Rows:
        """Return the content with one row's text replaced. None means that there is no such row."""
        size = self.size + (new is not None) - (old is not None)
        tree = rowtree.with_text(self.tree, order, new)
        indexes = self.indexes
        if indexes and (old or new):
            indexes = _index_updater()(indexes, codec.fields, order, old, new, row)
        digest = self.digest
        if new:
            digest += digest_of(new)
        if old:
            digest -= digest_of(old)
        return Rows(tree, size, digest, indexes)

    def groups(self) -> Iterator[str]:
        """Yield the pairs of key and row as JSON, in groups that depend on the content only."""
        texts, length = [], 0
        for _, text in rowtree.items(self.tree):
            texts.append(text)
            if (length := length + len(text)) >= GROUP_CHARACTERS:
                yield f"[{'],['.join(texts).replace(SEPARATOR, ',')}]"
                texts, length = [], 0
        if texts:
            yield f"[{'],['.join(texts).replace(SEPARATOR, ',')}]"

    @classmethod
    def of_texts(cls, orders: list[Order], texts: list[str], digest: int | None = None) -> Rows:
        """Return the content with these sorted keys. Pass ``digest`` if it is known."""
        tree = rowtree.of_nodes(rowtree.nodes_of(0, orders, texts))
        return cls(tree, len(texts), sum(map(digest_of, texts)) if digest is None else digest)

    @classmethod
    def of_groups(cls, groups: list[RowGroup]) -> Rows:
        """Return the content for the groups of rows that were read from a snapshot."""
        orders = [order for group in groups for order in group.orders]
        texts = [text for group in groups for text in group.texts]
        if all(map(operator.lt, orders, islice(orders, 1, None))):
            return cls.of_texts(orders, texts, sum(group.digest for group in groups))
        by_order = dict(zip(orders, texts, strict=True))  # a class of keys has changed
        orders = sorted(by_order)
        return cls.of_texts(orders, [by_order[order] for order in orders])

    def with_rows(
        self, opened: Mapping[Order, tuple[Any, Any]], codec: RowCodec, shares: bool
    ) -> Rows:
        """Return the content with the ``opened`` rows encoded; see ``_pair_text``."""
        rows, changes = self, {}
        for order, (key, row) in opened.items():
            old = rowtree.find(rows.tree, order)
            key_text = old.partition(SEPARATOR)[0] if old else _new_key_text(key, codec)
            text, unproven = _pair_text(key_text, row, codec, shares)
            if text != old:
                _check_pair(text, unproven, codec)
                changes[order] = old, text
        if len(changes) == rows.size > 1 and fast_paths.ENABLED:
            orders = sorted(changes)
            rows = Rows.of_texts(orders, [changes[order][1] for order in orders])
            if self.indexes:
                from consensus.codec.table import index

                rows.indexes = run_steps(index.build_steps(rows.tree, self.indexes, codec.fields))
            return rows
        for order, (old, text) in changes.items():
            rows = rows.with_text(
                order, old, text, codec, opened[order][1] if rows.indexes else None
            )
        return rows


@attrs.frozen(eq=False)
class RowGroup:
    """Consecutive rows of a snapshot."""

    orders: list[Order]
    texts: list[str]
    digest: int

    @classmethod
    def of_pairs(cls, pairs: list[list[Any]], codec: RowCodec, shares: bool) -> RowGroup:
        """Encode decoded keys and rows again, because their classes may have changed."""
        texts = [_pair_text(codec.dumps(key), row, codec, shares)[0] for key, row in pairs]
        return cls([order_of(key) for key, _ in pairs], texts, sum(map(digest_of, texts)))

    @classmethod
    def of_texts(cls, pairs: list[str], codec: RowCodec) -> RowGroup:
        """Keep the stored texts. Each pair is a key, a comma, and a row that is no graph."""
        orders: list[Order]
        if all(map(str.startswith, pairs, repeat(_UUID_START))):  # ``UUID`` is slow to create
            orders = [(_UUID_RANK, int(pair[_UUID_DIGITS].replace("-", ""), 16)) for pair in pairs]
            with_comma, with_separator = f"{_UUID_END},", _UUID_END + SEPARATOR
            texts = [pair.replace(with_comma, with_separator, 1) for pair in pairs]
        else:
            keys = [pair[: _scan(pair, 0)[1]] for pair in pairs]
            orders = list(map(order_of, codec.loads(f"[{','.join(keys)}]")))
            texts = [
                f"{key}{SEPARATOR}{pair[len(key) + 1 :]}"
                for key, pair in zip(keys, pairs, strict=True)
            ]
        hashes = [hashlib.sha256(text.encode()).digest() for text in texts]
        return cls(orders, texts, sum(map(int.from_bytes, hashes)))
