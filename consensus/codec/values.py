"""Python values as JSON text, with their types.

A value that JSON has is written as JSON. Any other is *tagged*: an object with its type and its
content, both under the key ``$``, as in ``{"$":"tuple","$":[1,2]}``. No dictionary has a key twice,
so data is never mistaken for a tag and needs no escaping; texts without tags keep their meaning.

Equal values have equal texts in every process: sets are sorted, dictionaries keep their order.

Snapshots have further tags: see ``references`` and ``columns``.
"""

from __future__ import annotations

import contextlib
import copy
import enum
import functools
import json
import marshal
import math
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, KeysView
from datetime import timezone
from itertools import chain, repeat
from types import NoneType
from typing import Any, Final

from consensus.codec import columns, models, protocol, records, registry
from consensus.codec.classes import ClassTable
from consensus.codec.conversions import (
    CONVERSIONS,
    FACTORIES,
    FIRST_FACTORIES,
    own_name,
)
from consensus.codec.corrections import are_corrected
from consensus.codec.errors import (
    ENDLESS,
    ITEM,
    InvalidValue,
    NeedsUpgrade,
    add_path,
    add_step,
)
from consensus.codec.forms import BY_TAG, Form, standard_form
from consensus.codec.levels import TAG, TRAILERS, Level
from consensus.codec.pieces import is_large, joined_text
from consensus.codec.pieces import no_garbage_collection as no_garbage_collection
from consensus.codec.references import ReadObjects, References, tag_start
from consensus.codec.table import (
    GRAPH_START,
    RowGroup,
    Rows,
    Table,
    encoded_rows,
    table_of,
)
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import RELEASE_0_4

log = get_logger("consensus.methods")

SCALARS: Final = frozenset({bool, int, float, str, type(None)})
SETS: Final = (set, frozenset)
LARGE_CHARACTERS: Final = 64 * 1024
"""From this length on, a text is worth preparations that make its parsing faster."""

ENCODER: Final = json.JSONEncoder(separators=(",", ":"))
dumps_json: Final = ENCODER.encode

_CLASS_FAMILIES: Final = ("class", "record", "type", "object", "copy", "error")
_FILLED: Final = (list, deque, set, dict, OrderedDict, Counter, defaultdict)
_FACTORIES: Final = {**FACTORIES, "Table": Table}
_NOT_FILLED: Final = "a {} contains itself; refer to the outer object by a key instead"
_WORDS: Final = {None: "null", True: "true", False: "false"}
_set_attribute: Final = object.__setattr__
_quote: Final = json.encoder.encode_basestring_ascii


def dumps_scalar(value: Any) -> str:
    """Return the same as ``dumps_json``, which creates an encoder for each number."""
    kind = type(value)
    if kind is int or (kind is float and math.isfinite(value)):
        return repr(value)
    return _WORDS[value] if kind is bool or value is None else dumps_json(value)


def _is_small_json(value: Any, depth: int) -> bool:
    """Return whether a value is a short list or object of JSON's types, as most arguments are."""
    kind = type(value)
    if (kind is not list and kind is not dict) or len(value) > 16:
        return False
    if kind is dict:
        for key in value:
            if type(key) is not str:
                return False
        value = value.values()
    for item in value:
        if type(item) not in SCALARS and not (depth and _is_small_json(item, depth - 1)):
            return False
    return True


def _in_declared_order(kind: type, content: dict[str, Any]) -> dict[str, Any]:
    """Undo the sorting of a row's attributes, as far as their class declares them."""
    layout = records.layout_of(kind)
    fields = (layout.stored_names.get(name, name) for name in layout.fields)
    return {name: content[name] for name in fields if name in content} | content


class ValueCodec:
    """Encodes and decodes the values of one machine.

    Args:
        classes: the machine's records and enumerations.
        exact: False writes subclasses of JSON's types, such as ``defaultdict`` and ``IntEnum``, as
            their base types, which members of every release can read.
        keeps_supported: without ``exact``, only unsupported subclasses become their base types.
        level: writing a value of a higher level raises ``NeedsUpgrade``.
        canonical: for hashes; attributes are sorted, and cached properties are left out.
        strict: refuse a record with a field that its class lacks, instead of dropping the field.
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
        self._simple: dict[str, tuple[type, KeysView[str]]] = {}
        """By tag, the classes whose instances need nothing but their fields, and those fields."""
        self.owner: dict[int, Any] = {}
        """The machine of ``for_state_of``, by its ``id``."""
        self._decoder = json.JSONDecoder(object_pairs_hook=self.object_of)

    def at_level(self, level: Level) -> ValueCodec:
        """Return the codec for a group whose oldest member reads ``level``."""
        if level == self.level:
            return self
        codec = ValueCodec(
            self.classes, exact=self.exact, keeps_supported=self.keeps_supported, level=level
        )
        codec.owner = self.owner
        return codec

    def for_state_of(self, machine: Any) -> ValueCodec:
        """Return the codec for the state of one machine, whose objects may refer to the machine."""
        codec = copy.copy(self)
        codec.owner = {id(machine): machine}
        return codec

    def for_rows(self) -> ValueCodec:
        """Return the codec for the rows of tables, whose texts are also hashed."""
        if self.classes.row_codec is None:
            self.classes.row_codec = ValueCodec(self.classes, canonical=True)
        codec: ValueCodec = self.classes.row_codec
        return codec

    def rows_of(self, table: Table[Any, Any]) -> Rows:
        """Return the encoded content of a table."""
        self._require(Level.TAGGED_3, "a Table")
        return encoded_rows(table, self.for_rows())

    def graph_text(self, value: Any) -> tuple[str, bool]:
        """Return the text of a row with references, and whether the row contains itself.

        The text is empty if the row has no mutable object in several places.
        """
        if type(value) in SCALARS:
            return "", False
        references, places = References(self.empty_text, {}), dict[int, Any]()
        try:
            is_cyclic = self._find_shared([value], places, set(), references.shared)
        except RecursionError:
            raise TypeError(ENDLESS) from None
        except TypeError:  # ``dumps`` reports it, with the path
            return "", False
        return self.tagged_text(value, references) if references.shared else "", is_cyclic

    def _find_shared(
        self, values: Iterable[Any], seen: dict[int, Any], outer: set[int], shared: dict[int, Any]
    ) -> bool:
        """Add the mutable objects that occur again to ``shared``; return whether there is a cycle.

        ``outer`` has the objects around ``values``. Immutable objects are written at each place.
        """
        is_cyclic = False
        for value in values:
            if (kind := type(value)) in SCALARS:
                continue
            if (key := id(value)) in seen:
                shared[key], is_cyclic = value, is_cyclic or key in outer
                continue
            children: Iterable[Any] = ()
            is_mutable = kind not in (tuple, frozenset)
            if kind in _FILLED or not is_mutable:
                children = chain(value, value.values()) if isinstance(value, dict) else value
            elif (form := self.form_of(kind)) and form.is_record:
                children = self.attributes_of(value).values()
                is_mutable = not records.layout_of(kind).is_frozen
            elif form and form.has_children:
                children = [form.content_of(value)]
            elif kind not in (bytearray, Table):
                continue
            if is_mutable:
                seen[key] = value
            outer.add(key)
            is_cyclic |= self._find_shared(children, seen, outer, shared)
            outer.discard(key)
        return is_cyclic

    def dumps(self, value: Any) -> str:
        """Return the text of a value.

        Raises:
            TypeError: it contains an object of an unsupported type, or itself.
        """
        if type(value) in SCALARS:
            return self.text(value)
        may_be_plain = isinstance(value, list | dict | str | int | float)
        return (may_be_plain and self.plain_text(value)) or self.tagged_text(value)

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
                return self._decoder.decode(text)
            with no_garbage_collection():
                return self._decoder.decode(text)
        except RecursionError:
            raise InvalidValue("a value cannot be decoded: it nests too deep") from None

    def class_of(self, text: str) -> type | None:
        """Return the class of the value in a text of ``dumps``; None if the program lacks it."""
        tag = TAG.match(text)
        with contextlib.suppress(TypeError, InvalidValue):
            names_class = tag and tag[1].partition(" ")[0] in _CLASS_FAMILIES
            kind: type = self._class(tag[1]) if tag and names_class else type(self.loads(text))
            return kind
        return None

    def plain_text(self, value: Any) -> str | None:
        """Return the text of a value if it is JSON without tags. Faster than ``tagged_text``."""
        try:
            if _is_small_json(value, 2):
                return dumps_json(value)
            if type(value) in (list, dict) and is_large(value):
                return joined_text(value, ENCODER, self._plain_piece)
            return self._plain_piece(value)
        except (TypeError, ValueError, RecursionError):
            return None

    def _plain_piece(self, value: Any) -> str:
        text = dumps_json(value)  # first: marshal takes exponential time for nested sets
        if self.exact:
            marshal.dumps(value)  # refuses instances of subclasses
        with no_garbage_collection():
            if json.loads(text) != value:
                raise TypeError("JSON changes the value")
        return text

    def tagged_text(self, value: Any, references: References | None = None) -> str:
        """Return the text of any value; see ``dumps``."""
        try:
            return self.text(value, references)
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
            return issubclass(kind, enum.Enum) and bool(self.classes.name_of(kind))
        return False

    def are_names(self, keys: Any) -> bool:
        """Return whether all keys are text, as in a JSON object."""
        return all(self.stored_type(kind) is str for kind in set(map(type, keys)))

    def form_of(self, kind: type) -> Form | None:
        """Return the form of a stored type; None if it is unsupported, a scalar or ``list``."""
        form = registry.BY_TYPE.get(kind) or standard_form(kind) or self.classes.form_of(kind)
        return form if form is None or form.level <= self.level else form.older

    def is_record(self, kind: type) -> bool:
        """Return whether instances of ``kind`` are stored by their attributes."""
        return (form := self.form_of(kind)) is not None and form.is_record

    def attributes_of(self, record: Any) -> dict[str, Any]:
        """Return the content of a record."""
        content, caches = records.content_of(record), records.layout_of(type(record)).caches
        if self.canonical:
            return {name: content[name] for name in sorted(content.keys() - caches)}
        for name in caches.intersection(content) if caches else ():
            kind = self.stored_type(type(content[name]))
            if kind not in SCALARS and kind is not list and self.form_of(kind) is None:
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
        if form.family in ("copy", "error") and (self.canonical or not are_corrected()):
            with_corrections = are_corrected() and self is self.classes.row_codec
            return protocol.sorted_content(value, content, with_corrections)
        return content

    def split(self, value: Any) -> tuple[str, Any]:
        """Return the tag and the content of a value that JSON does not have."""
        kind = self.stored_type(type(value))
        tag, content = self._split(value, kind)
        if kind not in CONVERSIONS:
            self._try_reading(value, tag, content)
        return tag, content

    def text(self, value: Any, references: References | None = None) -> str:
        """Return the text of a part of a value. The caller adds the path to errors."""
        kind = type(value)
        if kind is str:
            return _quote(value)
        if not self.exact:
            kind = self.stored_type(kind)
        if kind in SCALARS:
            try:
                return dumps_scalar(value)
            except ValueError:  # an integer with too many digits
                pass
        start = ""
        if references and references.has(value):
            if reference := references.reference(value):
                return reference
            start = references.begin(value)
        if kind is list or (kind is dict and self.are_names(value)):
            text = self.container_text(value, references, ITEM)
        elif kind is Table:
            text = f"{tag_start('table')}{self._pairs_text(value)}}}"
        else:
            tag, content = self.split(value)
            if kind in SETS and not references:
                text = f"[{','.join(sorted(map(self.text, content)))}]"
            elif kind in SETS:
                text = self.container_text(sorted(content, key=self.order_key), references, ITEM)
            elif (step := self.step_into(kind)) == ITEM:
                text = self.text(content, references)
            else:
                text = self.container_text(content, references, step)
            text = f"{tag_start(tag)}{text}}}"
        return f"{start}{text}{references.end(value)}" if references and start else text

    def _pairs_text(self, table: Table[Any, Any]) -> str:
        """Return the content of a table outside a snapshot. Only rows can contain graphs."""
        text = f"[{','.join(self.rows_of(table).groups())}]"
        if self.canonical or GRAPH_START not in text:
            return text
        return self.text(self.for_rows().loads(text))

    def order_key(self, item: Any) -> str:
        """Return a text by which the items of a set are ordered, also if they refer to the set.

        It begins with "~" if it does not cover everything in the item.
        """
        form = None if type(item) in SCALARS else self.form_of(type(item))
        if form is None or form.family != "object":
            with contextlib.suppress(RecursionError):
                return self.text(item)
        return f"~{self._shallow_text(item) if self.is_record(type(item)) else ''}"

    def is_filled(self, kind: type) -> bool:
        """Return whether an instance can be created empty and receive its content later."""
        is_fixed = issubclass(kind, tuple) or models.is_struct(kind)
        return kind in _FILLED or (self.is_record(kind) and not is_fixed)

    def empty_text(self, value: Any) -> str:
        """Return the text of the incomplete object that stands for ``value`` in a snapshot."""
        kind = self.stored_type(type(value))
        form = self.form_of(kind)
        if id(value) in self.owner:
            text = "null"
        elif self.is_filled(kind) and kind not in _FILLED:
            text = self._shallow_text(value)
        elif self.is_filled(kind):
            (empty := copy.copy(value)).clear()
            text = self.text(empty)
        elif form and form.family == "copy" and (content := form.content_of(value)):
            if content.get("new") or content.get("call") or "keywords" in content:
                raise TypeError(_NOT_FILLED.format(kind.__name__))
            creation = {key: content[key] for key in ("new", "call") if key in content}
            text = f"{tag_start(f'copy {form.name}')}{dumps_json(creation)}}}"
        else:
            raise TypeError(_NOT_FILLED.format(kind.__name__))
        self._require(Level.TAGGED_3, "an object that contains itself")
        return text

    def _shallow_text(self, record: Any) -> str:
        """Return the text of a record with only the attributes that contain no other objects."""

        def is_leaf(value: Any) -> bool:
            if type(value) is tuple:
                return all(map(is_leaf, value))
            form = self.form_of(kind := self.stored_type(type(value)))
            is_container = kind in _FILLED or kind in (frozenset, bytearray, Table)
            return kind in SCALARS or not (is_container or form is None or form.has_children)

        tag, content = self.split(record)
        layout = records.layout_of(type(record))
        names = sorted(content.keys() - layout.caches)
        leaves = {name: content[name] for name in names if is_leaf(content[name])}
        stored = (layout.stored_names.get(name, name) for name in layout.fields)
        leaves[records.UNSET] = [name for name in stored if name not in leaves]
        return f"{tag_start(tag)}{self.container_text(leaves, None, '.{}')}}}"

    def _complete(self, empty: Any, value: Any) -> None:
        """Give the object for a result of ``empty_text`` the content of ``value``."""
        if type(value) in _FILLED:
            empty.clear()
            (empty.extend if type(value) in (list, deque) else empty.update)(value)
        elif self.is_record(type(value)):
            records.fill(empty, records.content_of(value))
        else:
            content = protocol.content_of(value)
            if "items" in content:
                empty.clear()
            protocol.fill(empty, content)

    def _require(self, level: Level, what: str) -> None:
        if self.level < level:
            raise NeedsUpgrade(what)

    def step_into(self, kind: type) -> str:
        """Return how a path names the items in the content of a type: a format for their key."""
        if kind in (dict, defaultdict, deque):
            return ""  # the content is a list around the real container
        return ".{}" if self.is_record(kind) else ITEM

    def container_text(self, value: Any, references: References | None, step: str) -> str:
        """Return the text of a list or of a dictionary of names; see ``step_into``."""
        is_object = isinstance(value, dict)
        if len(value) > 4 and SCALARS.issuperset(map(type, value.values() if is_object else value)):
            with contextlib.suppress(ValueError):
                return dumps_json(value)
        key, texts = "", []
        try:
            if not is_object:
                return f"[{','.join(map(self.text, value, repeat(references)))}]"
            for key, item in value.items():
                texts.append(f"{_quote(key)}:{self.text(item, references)}")
        except TypeError as error:
            add_step(error, step.format(key))
            raise
        return f"{{{','.join(texts)}}}"

    def object_of(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None = None) -> Any:
        """Return the value of a JSON object: a dictionary, or a tagged value."""
        if len(pairs) != 2 or not pairs[0][0] == pairs[1][0] == "$":
            return dict(pairs)
        (_, tag), (_, content) = pairs
        try:
            if (simple := self._simple.get(tag)) and content.keys() == simple[1]:
                record: Any = object.__new__(simple[0])
                for name in simple[1] if self.canonical and are_corrected() else content:
                    _set_attribute(record, name, content[name])
                return record
            if tag == "defaultdict" or tag == "factory":
                self.classes.has_defaults = True
            if tag in BY_TAG:
                return BY_TAG[tag](content)
            return self._join(tag, content, shared)
        except MemoryError:
            raise
        except Exception as error:
            # Messages of other errors quote the content, which must not reach the log.
            reason = error if isinstance(error, TypeError) else type(error).__name__
            raise InvalidValue(f"a value of {tag!s:.100} cannot be decoded: {reason}") from None

    def snapshot_hook(self) -> Callable[[list[tuple[str, Any]]], Any]:
        """Return ``object_of`` for one snapshot. Calls cannot contain references, with which a
        short text could stand for a huge value."""
        return functools.partial(self.object_of, shared=ReadObjects(self._complete, self.owner))

    def _graph_hook(self) -> Callable[[list[tuple[str, Any]]], Any]:
        """Return ``object_of`` for one row with references."""
        shared = ReadObjects(self._complete, {})
        shared.has_graphs = True
        return functools.partial(self.object_of, shared=shared)

    def _try_reading(self, value: Any, tag: str, content: Any) -> None:
        """Raise ``TypeError`` now if the first value of a class would fail at the next restart."""
        kind = type(value)
        is_member = isinstance(value, enum.Enum) and not isinstance(value, enum.Flag)
        key = (kind, value._name_) if is_member else kind
        if key in self.classes.tried or (form := self.form_of(kind)) is None:
            return
        if form.is_record:
            content = dict(content)
        elif form.family in ("class", "copy", "error"):
            try:
                content = self.loads(self.text(content))  # code of the class may change it
            except (TypeError, RecursionError, InvalidValue):  # a value inside it is reported later
                self.classes.tried.add(key)
                return
        else:
            return
        try:
            self.object_of([("$", tag), ("$", content)])
        except InvalidValue as error:
            raise TypeError(
                f"a {kind.__name__} could not be read back ({error}); call register_type with "
                "functions that encode and decode it"
            ) from None
        self.classes.tried.add(key)

    def runs_own_code(self, kind: type) -> bool:
        """Return whether reading an instance runs code of its class, which any value may fail."""
        if (form := self.form_of(kind)) is None or not form.is_record:
            return form is not None and form.family in ("type", "copy")
        with contextlib.suppress(TypeError):  # the encoder reports it, with the path
            return records.layout_of(kind).runs_own_code
        return False

    def _split(self, value: Any, kind: type) -> tuple[str, Any]:
        if kind is defaultdict and (factory := self.factory_name(value)) not in FIRST_FACTORIES:
            if factory == "Table" and not self._may_name_table():
                if self.exact:
                    raise NeedsUpgrade("a defaultdict of tables")
            elif factory:
                return "factory", [factory, dict(value)]
            kind = dict
        if (form := self.form_of(kind)) is None:
            if self.at_level(Level.NEWEST).form_of(kind):
                raise NeedsUpgrade(f"an object of type {kind.__name__}")
            raise TypeError(
                f"an object of type {kind.__name__} cannot be replicated; use a built-in type or a "
                "class of the machine's module, or call register_type"
            )
        content = self.attributes_of(value) if form.is_record else self.content_of(form, value)
        if self.level < Level.TAGGED_3 and form.is_record:
            for name in content.keys() - {records.UNSET, *models.KEYS}:
                if name.startswith("__"):
                    raise NeedsUpgrade(f"the attribute {name}")
        if form.family == "timezone" and (name := own_name(value)) is not None:
            return "zone", [content, name]
        if form.family != "class":
            return f"{form.family} {form.name}".rstrip(), content
        beyond_level_1 = form.is_record and (
            records.UNSET in content
            or records.layout_of(kind).is_model
            or (isinstance(value, tuple) and len(content) > len(value))
        )
        return f"{'record' if beyond_level_1 else 'class'} {self._name_of(kind)}", content

    def _may_name_table(self) -> bool:
        """Return whether all members know ``Table`` as the factory of a ``defaultdict``."""
        releases = (machine._raftyard_adapter.time.release for machine in self.owner.values())
        return are_corrected() and all(release >= RELEASE_0_4 for release in releases)

    def _name_of(self, kind: type) -> str:
        name = self.classes.name_of(kind)
        if self.level >= Level.TAGGED_3:
            return self.classes.full_names.get(kind, name)
        if self.classes.is_ordinary(kind):
            raise NeedsUpgrade(f"an object of type {name}")
        return name

    def factory_name(self, value: defaultdict[Any, Any]) -> str:
        """Return the stored name of a dictionary's factory; "" if it is stored as a ``dict``."""
        self.classes.has_defaults = True
        try:
            return self._factory_name(value.default_factory)
        except TypeError:
            if self.exact:
                raise
            return ""

    def _factory_name(self, factory: Any) -> str:
        for name, known in FACTORIES.items():
            if factory is known:
                return name
        # Without ``exact``, release 0.3 hashes such a dictionary as one without a stored factory.
        if factory is Table and (self.exact or not self.canonical):
            return "Table"
        if isinstance(factory, type) and factory in registry.BY_TYPE:
            return f"type {registry.BY_TYPE[factory].name}"
        if isinstance(factory, type) and (
            records.is_value_class(factory) or self.classes.form_of(factory)
        ):
            return f"class {self._name_of(factory)}"
        raise TypeError(
            "the factory of a defaultdict must be a supported class, such as list or a dataclass"
        )

    def _join(self, tag: str, content: Any, shared: ReadObjects | None) -> Any:
        family, _, name = tag.partition(" ")
        match family:
            case "shared" if shared is not None:
                return shared.add(int(name), content)
            case "empty" if shared is not None:
                return shared.add_empty(int(name), content)
            case "ref" if shared is not None:
                return shared.by_number[content]
            case "joined" if shared is not None:
                return list(chain.from_iterable(content))
            case "columns" if shared is not None:
                return columns.values_of(name, content, self.object_of, shared)
            case "rows" if shared is not None:
                return RowGroup.of_pairs(content, self.for_rows(), shared.has_graphs)
            case "texts" if shared is not None:
                return RowGroup.of_texts(content[0], content[1], self.for_rows())
            case "graph" if shared is not None or self.canonical:
                if shared is not None:
                    shared.has_graphs = True
                return json.loads(content[1], object_pairs_hook=self._graph_hook())
            case "table":
                shares = shared.has_graphs if shared else self.canonical
                return table_of(content, self.for_rows(), shares)
            case "zone":
                return timezone(*content)
            case "factory":
                stored, items = content
                factory = self._class(stored) if " " in stored else _FACTORIES[stored]
                return defaultdict(factory, items)
            case "pydantic":
                return models.wrap(name, content)
        if (kind := self._class(tag)) is NoneType:
            return None
        form = registry.BY_TYPE.get(kind) if family != "class" and family != "record" else None
        form = form or standard_form(kind) or self.classes.form_of(kind)
        if form is None or (family == "copy" and form.family not in ("copy", "object", "type")):
            raise TypeError("its class is stored in another way now")
        if family == "copy":  # also if the class has lost its hooks
            return protocol.instance_of(kind, content)
        if family == "class" and form.is_record and records.is_simple(kind):
            self._simple[tag] = kind, records.layout_of(kind).fields.keys()
        if form.is_record and self.canonical and are_corrected():
            content = _in_declared_order(kind, content)
        if form.is_record or form.family == "copy":
            return records.instance_of(kind, self._without_removed(kind, content))
        try:
            return form.value_of(content)
        except ValueError:
            members = (each.rpartition(".")[0] for each in self._dropped_names())
            if issubclass(kind, enum.Enum) and not {name, kind.__name__}.isdisjoint(members):
                return None
            raise

    def _dropped_names(self) -> Iterable[str]:
        """Return the classes and members of enumerations whose stored values are read as None."""
        return () if self.strict else getattr(self.classes.machine, "__dropped__", ())

    def _without_removed(self, kind: type, content: dict[str, Any]) -> dict[str, Any]:
        """Drop the fields that a class with slots has no place for."""
        accepted = records.layout_of(kind).accepted
        if accepted is None or self.strict or accepted.issuperset(content):
            return content
        for name in content.keys() - accepted:
            if (kind.__name__, name) not in self.classes.dropped:
                self.classes.dropped.add((kind.__name__, name))
                log.warning(f"{kind.__name__} has no field {name!r}, so its values are dropped")
        return {name: value for name, value in content.items() if name in accepted}

    def _class(self, tag: str) -> type:
        family, _, name = tag.partition(" ")
        if family not in ("class", "record") and name in registry.BY_NAME:
            return registry.BY_NAME[name]
        try:
            return self.classes.find(name if family in _CLASS_FAMILIES else tag)
        except TypeError:
            if name in self._dropped_names():
                return NoneType
            if family == "type":
                raise TypeError("call register_type for it in the machine's module") from None
            raise
