"""Python values as JSON text, with their types.

A value that JSON has is written as JSON. Any other is *tagged*: an object with its type and its
content, both under the key ``$``, as in ``{"$":"tuple","$":[1,2]}``. No dictionary has a key twice,
so data is never mistaken for a tag and needs no escaping; texts without tags keep their meaning.

Equal values have equal texts in every process: sets are sorted, dictionaries keep their order.

``tags`` takes a tagged value apart, ``writing`` makes its text, and ``decoding`` creates it again.
Snapshots have further tags: see ``references`` and ``columns``.
"""

from __future__ import annotations

import contextlib
import copy
import enum
import functools
import json
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from consensus.codec import cycles
from consensus.codec.corrections import release_of_values
from consensus.codec.current import is_in_query
from consensus.codec.errors import (
    ENDLESS,
    ITEM,
    InvalidValue,
    NeedsUpgrade,
    add_path,
)
from consensus.codec.kinds import protocol, records, registry
from consensus.codec.kinds.classes import ClassTable
from consensus.codec.kinds.conversions import CONVERSIONS, received_fraction
from consensus.codec.kinds.forms import BY_TAG, Form, standard_form
from consensus.codec.kinds.levels import TAG, TRAILERS, Level, unescaped
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.plain import (
    JSON_BASES,
    LARGE_CHARACTERS,
    SCALARS,
    dumps_scalar,
    loads_json,
    plain_text,
)
from consensus.codec.reading import decoding
from consensus.codec.reading.readers import Reader
from consensus.codec.references import ReadObjects, References
from consensus.codec.table.mapping import Table, encoded_rows
from consensus.codec.table.rows import Rows
from consensus.codec.writing.deep import DeepWalk, write_deep
from consensus.codec.writing.selection import Writers
from consensus.codec.writing.walk import CyclicRow, quote
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import COMPLETE_OBJECT_CONTENT
from consensus.runtime.releases import Release

if TYPE_CHECKING:
    from consensus.codec.table.index import TextReader
    from consensus.statemachine import GroupTime

SETS: Final = (set, frozenset)


class ValueCodec:
    """Encodes and decodes the values of one machine.

    Args:
        classes: the machine's records and enumerations.
        exact: False writes subclasses of JSON's types, such as ``defaultdict`` and ``IntEnum``, as
            their base types, which members of every release can read.
        keeps_supported: without ``exact``, only unsupported subclasses become their base types.
        level: writing a value of a higher level raises ``TypeError``.
        canonical: for hashes; attributes are sorted, and cached properties are left out.
        strict: for received calls; refuse a record with a field that its class lacks, instead of
            dropping the field, and a huge ``Fraction``.
    """

    def __init__(
        self,
        classes: ClassTable | None = None,
        *,
        exact: bool = True,
        keeps_supported: bool = False,
        level: Level = Level.NEWEST,
        canonical: bool = False,
        strict: bool = False,
    ) -> None:
        self.classes = classes or ClassTable()
        self.exact = exact
        self.keeps_supported = keeps_supported
        self._stored_types: dict[type, type] = {}
        self.level = level
        self.canonical = canonical
        self.strict = strict
        self.keeps_order = False
        """Whether attributes have the order of ``vars``; otherwise declared fields come first."""
        self.readers: dict[str, Reader | None] = {**BY_TAG, "defaultdict": None}
        """By tag. ``decoding`` adds the reader of a class when it meets the first instance."""
        if strict:
            self.readers["Fraction"] = received_fraction
        self._writers = Writers(self)
        self.owner: dict[int, Any] = {}
        """The machine of ``for_state_of``, by its ``id``."""
        self.owner_time: GroupTime | None = None
        """Has the release that is active in the group of that machine."""
        self._decoder = json.JSONDecoder(object_pairs_hook=self.object_of)

    def at_level(self, level: Level) -> ValueCodec:
        """Return the codec that writes only the values of ``level``."""
        if level == self.level:
            return self
        codec = ValueCodec(
            self.classes, exact=self.exact, keeps_supported=self.keeps_supported, level=level
        )
        codec.owner, codec.owner_time = self.owner, self.owner_time
        return codec

    def for_state_of(self, machine: Any, time: GroupTime | None = None) -> ValueCodec:
        """Return the codec for the state of one machine, whose objects may refer to the machine.

        With the group's ``time``, the codec writes only what the active release can read.
        """
        codec = copy.copy(self)
        codec.owner, codec.owner_time = {id(machine): machine}, time
        return codec

    def release(self) -> Release:
        """Return the oldest release that may have to read what is written now."""
        release = release_of_values()
        return release if self.owner_time is None else min(release, self.owner_time.release)

    def for_rows(self) -> ValueCodec:
        """Return the codec for the rows of tables, whose texts are also hashed."""
        if self.classes.row_codec is None:
            self.classes.row_codec = ValueCodec(self.classes, canonical=True)
        codec: ValueCodec = self.classes.row_codec
        return codec

    @functools.cached_property
    def fields(self) -> TextReader:
        """Reads single fields from the texts of rows."""
        from consensus.codec.reading.fields import FieldReader  # a client does not need it

        return FieldReader(self)

    def rows_of(self, table: Table[Any, Any]) -> Rows:
        """Return the encoded content of a table."""
        if self.level < Level.TAGGED_3:
            raise NeedsUpgrade("a Table")
        return encoded_rows(table, self.for_rows())

    def graph_text(self, value: Any) -> tuple[str, bool]:
        """Return the text of a row with references, and whether the row contains itself.

        The text is empty if the row has no mutable object in several places.
        """
        if type(value) in SCALARS:
            return "", False
        references = References(functools.partial(cycles.empty_text, self), {})
        try:
            is_cyclic = cycles.find_shared(self, [value], {}, set(), references.shared)
        except RecursionError:
            raise TypeError(ENDLESS) from None
        except TypeError:  # ``dumps`` reports it, with the path
            return "", False
        return self.tagged_text(value, references) if references.shared else "", is_cyclic

    def dumps(self, value: Any) -> str:
        """Return the text of a value.

        Raises:
            TypeError: it contains an object of an unsupported type, or itself.
        """
        if type(value) in SCALARS:
            return self.text(value)
        may_be_plain = fast_paths.ENABLED and isinstance(value, JSON_BASES)
        return (may_be_plain and plain_text(value, self.exact)) or self.tagged_text(value)

    def row_texts(self, row: Any) -> tuple[str, str, Sequence[str] | None]:
        """Return the results of ``dumps`` and ``graph_text``, usually from one pass.

        For a row that contains itself, both are its graph. The third result has the parts of the
        text that may be unreadable; None stands for the whole text.
        """
        kind = type(row)
        if kind in SCALARS:
            return self.text(row), "", ()
        if fast_paths.ENABLED:
            walk = self._writers.walk(self)
            walk.row = row
            walk.seen = {}
            try:
                text = walk.writers[kind](row, walk)
                return text, walk.graph, None if walk.seen is None else walk.unproven
            except CyclicRow:
                return walk.graph, walk.graph, None
            except TypeError, RecursionError:
                pass  # separate passes report the error, with the same text in all releases
        graph, is_cyclic = self.graph_text(row)
        return graph if is_cyclic else self.dumps(row), graph, None

    def loads(self, text: str) -> Any:
        """Return the value of a text or snapshot, or raise ``ValueError`` or ``InvalidValue``."""
        if text == "null":
            return None
        try:
            if text.endswith(TRAILERS[1:]):
                decode = json.JSONDecoder(object_pairs_hook=self.snapshot_hook()).decode
                state, *_ = map(decode, text.split("\n")[:-1])
                return state
            if len(text) < LARGE_CHARACTERS:
                return loads_json(text, self._decoder)
            with no_garbage_collection():
                return loads_json(text, self._decoder)
        except RecursionError:
            raise InvalidValue("a value cannot be decoded: it nests too deep") from None

    def class_of(self, text: str) -> type | None:
        """Return the class of the value in a text of ``dumps``; None if the program lacks it."""
        tag = TAG.match(text)
        with contextlib.suppress(TypeError, InvalidValue):
            if tag and tag[1].partition(" ")[0] in decoding.CLASS_FAMILIES:
                return decoding.class_of_tag(self, unescaped(tag[1]))
            return type(self.loads(text))
        return None

    def tagged_text(self, value: Any, references: References | None = None) -> str:
        """Return the text of any value; see ``dumps``."""
        try:
            try:
                return self.text(value, references)
            except RecursionError:
                walk = DeepWalk(self, references and references.anew())
            return write_deep(value, walk)
        except RecursionError:
            raise TypeError(ENDLESS) from None
        except TypeError as error:
            add_path(error, in_state=False)
            raise

    def stored_type(self, kind: type) -> type:
        """Return the type as which instances of ``kind`` are written."""
        if self.exact or kind in SCALARS or kind in registry.BY_TYPE:
            return kind
        if kind not in self._stored_types:
            bases = (base for base in (dict, list, str, int, float) if issubclass(kind, base))
            is_kept = self.keeps_supported and (kind in CONVERSIONS or self._is_known_enum(kind))
            self._stored_types[kind] = kind if is_kept else next(bases, kind)
        return self._stored_types[kind]

    def _is_known_enum(self, kind: type) -> bool:
        with contextlib.suppress(TypeError):
            is_known = issubclass(kind, enum.Enum) and bool(self.classes.name_of(kind))
            # Members of all releases store one that some of them do not know as its base type.
            return is_known and kind not in self.classes.indirect
        return False

    def are_names(self, keys: Any) -> bool:
        """Return whether all keys are text, as in a JSON object."""
        kinds = set(map(type, keys))
        kinds.discard(str)
        return not kinds or set(map(self.stored_type, kinds)) == {str}

    def form_of(self, kind: type) -> Form | None:
        """Return the form of a stored type; None if it is unsupported, a scalar or ``list``."""
        form = registry.BY_TYPE.get(kind) or standard_form(kind) or self.classes.form_of(kind)
        return form if form is None or form.level <= self.level else form.older

    def is_record(self, kind: type) -> bool:
        """Return whether instances of ``kind`` are stored by their attributes."""
        return (form := self.form_of(kind)) is not None and form.is_record

    def attributes_of(self, record: Any) -> dict[str, Any]:
        """Return the content of a record."""
        for_hash = self.canonical and self is not self.classes.row_codec
        content = records.content_of(record, for_hash=for_hash)
        caches = records.layout_of(type(record)).caches
        if self.canonical:
            return {name: content[name] for name in sorted(content.keys() - caches)}
        if caches:
            for name in caches.intersection(content):
                kind = self.stored_type(type(content[name]))
                if kind in SCALARS or kind is list:
                    continue
                form = self.form_of(kind)
                if form is None or form.since or self.classes.is_hidden_object(kind):
                    del content[name]  # it is computed again
        if (
            self.keeps_order
            and (order := [*getattr(record, "__dict__", ())])
            and order != [*content]
        ):
            names = map(records.layout_of(type(record)).stored_names.get, order, order)
            return {name: content[name] for name in names if name in content} | content
        return content

    def content_of(self, form: Form, value: Any) -> Any:
        """Return the content of an object that is not a record."""
        content = form.content_of(value)
        if form.family not in ("copy", "error"):
            return content
        is_corrected = COMPLETE_OBJECT_CONTENT.applies_in(release_of_values())
        if self.canonical or not (is_corrected or is_in_query()):
            with_corrections = is_corrected and self is self.classes.row_codec
            return protocol.sorted_content(value, content, with_corrections)
        return content

    def text(self, value: Any, references: References | None = None) -> str:
        """Return the text of a part of a value. The caller adds the path to errors."""
        kind = type(value)
        if kind is str:
            return quote(value)
        if kind in SCALARS:
            try:
                return dumps_scalar(value)
            except ValueError:  # an integer with too many digits
                pass
        walk = self._writers.walk(self, references)
        return walk.writers[kind](value, walk)

    def order_key(self, item: Any) -> str:
        """Return a text by which the items of a set are ordered, also if they refer to the set.

        It begins with "~" if it does not cover everything in the item.
        """
        form = None if type(item) in SCALARS else self.form_of(type(item))
        if form is None or form.family != "object":
            with contextlib.suppress(RecursionError):
                return self.text(item)
        return f"~{cycles.shallow_text(self, item) if self.is_record(type(item)) else ''}"

    def step_into(self, kind: type) -> str:
        """Return how a path names the items in the content of a type: a format for their key."""
        if kind in (dict, defaultdict, deque):
            return ""  # the content is a list around the real container
        return ".{}" if self.is_record(kind) else ITEM

    def container_text(self, value: Any, references: References | None, step: str) -> str:
        """Return the text of a list or of a dictionary of names; see ``step_into``."""
        walk = self._writers.walk(self, references)
        if isinstance(value, dict):
            return walk.object_text(value, step)
        return walk.list_text(value, step)

    def object_of(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None = None) -> Any:
        """Return the value of a JSON object: a dictionary, or a tagged value."""
        if len(pairs) != 2 or not pairs[0][0] == pairs[1][0] == "$":
            return dict(pairs)
        (_, tag), (_, content) = pairs
        try:
            read = self.readers.get(tag)
            if read is not None and (value := read(content)) is not None:
                return value
            if tag == "defaultdict" or tag == "factory":
                self.classes.has_defaults = True
            if tag in BY_TAG:
                return BY_TAG[tag](content)
            return decoding.value_of(self, tag, content, shared)
        except MemoryError:
            raise
        except Exception as error:
            # Messages of other errors quote the content, which must not reach the log.
            reason = error if isinstance(error, TypeError) else type(error).__name__
            raise InvalidValue(f"a value of {tag!s:.100} cannot be decoded: {reason}") from None

    def snapshot_hook(self) -> Callable[[list[tuple[str, Any]]], Any]:
        """Return ``object_of`` for one snapshot. Calls cannot contain references, with which a
        short text could stand for a huge value."""
        shared = ReadObjects(functools.partial(decoding.complete, self), self.owner)
        return functools.partial(self.object_of, shared=shared)

    def runs_own_code(self, kind: type) -> bool:
        """Return whether reading an instance runs code of its class, which any value may fail."""
        if (form := self.form_of(kind)) is None or not form.is_record:
            return form is not None and form.family in ("type", "copy")
        with contextlib.suppress(TypeError):  # the encoder reports it, with the path
            return records.layout_of(kind).runs_own_code
        return False
