"""The children of an object: the objects of the state that are directly inside it.

Objects are visited layer by layer and grouped by type, so that the loops over them run in C.
"""

from __future__ import annotations

import contextlib
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from functools import reduce
from itertools import chain, compress, cycle, islice
from operator import attrgetter, iadd, itemgetter, methodcaller
from typing import Any, Final, NamedTuple

from consensus.codec.errors import ITEM
from consensus.codec.kinds.records import layout_of
from consensus.codec.values import SETS, ValueCodec
from consensus.runtime import fast_paths

MAPPINGS: Final = frozenset({dict, OrderedDict, Counter, defaultdict})
BASE_CONTAINERS: Final = (dict, list, tuple, deque, *SETS)
CONTAINERS: Final = MAPPINGS.union(BASE_CONTAINERS)

_END_ITEMS: Final = 16
_PERIOD_MAX: Final = 32
_flatten: Final = chain.from_iterable


class Siblings(NamedTuple):
    """The objects of one type in one layer."""

    kind: type
    objects: list[Any]
    names: list[str]
    """For each record, the names of its attributes."""


def has_children(kind: type, codec: ValueCodec) -> bool:
    """Return whether objects of a stored type can contain mutable objects."""
    return kind in CONTAINERS or bool((form := codec.form_of(kind)) and form.has_children)


def grouped(objects: list[Any], types: list[type]) -> list[Siblings]:
    """Return the objects by type, in the order in which the types first occur."""
    if fast_paths.ENABLED and (pattern := _repeated_types(types)):
        kinds = dict.fromkeys(pattern)
        return [Siblings(kind, _select(objects, pattern, kind), []) for kind in kinds]
    groups: dict[type, list[Any]] = {kind: [] for kind in dict.fromkeys(types)}
    _append_pairwise(map(groups.__getitem__, types), objects)
    return [Siblings(kind, members, []) for kind, members in groups.items()]


def _append_pairwise(lists: Iterable[list[Any]], objects: list[Any]) -> None:
    """Append each object to its list. Commands wait for this, and a ``for`` loop is slower."""
    deque(map(list.append, lists, objects), maxlen=0)  # consumes the iterator in C


def _repeated_types(types: list[type]) -> list[type]:
    """Return the first types if the others repeat them, as in the attributes of similar records."""
    if types and types[-1] is types[0] and types.count(types[0]) == len(types):
        return types[:1]
    first = types[: 2 * _PERIOD_MAX]
    for period in range(2, len(first) // 2 + 1):
        if first[period] is first[0] and first[period:] == first[:-period]:
            expected = first[:period] * (len(types) // period)
            expected += first[: len(types) % period]
            return first[:period] if types == expected else []
    return []


def _select(objects: list[Any], pattern: list[type], kind: type) -> list[Any]:
    if len(pattern) == 1:
        return objects
    if pattern.count(kind) == 1:
        return objects[pattern.index(kind) :: len(pattern)]
    return list(compress(objects, cycle([each is kind for each in pattern])))


def children_of(group: Siblings, codec: ValueCodec) -> Iterable[Any]:
    """Return the objects directly inside those of a group, and fill in ``group.names``."""
    kind, objects, _ = group
    if kind in MAPPINGS:
        # dict.values is faster, but ignores the order of an OrderedDict.
        values: Any = dict.values if kind is dict and codec.exact else methodcaller("values")
        children = chain(_flatten(objects), _flatten(map(values, objects)))
        # A query may add a key and remove it again before the caller has finished.
        return list(children) if kind is defaultdict else children
    if kind in SETS and codec.canonical:
        return _flatten(_in_order(items, codec) for items in objects)
    if kind in CONTAINERS:
        return _flatten(objects)
    if (form := codec.form_of(kind)) is None or not form.has_children:
        return ()
    if form.is_record:
        return _attributes_of(group, codec)
    return [codec.content_of(form, each) for each in objects]


def known_children(group: Siblings, codec: ValueCodec) -> Iterable[Any]:
    """Return the children, or none if the objects cannot be stored. The encoder reports that."""
    try:
        return children_of(group, codec)
    except TypeError:
        return ()


def _in_order(items: Any, codec: ValueCodec) -> list[Any]:
    """Return the items of a set in the same order on every member, or else only their keys."""
    by_key = [(codec.order_key(item), item) for item in items]
    by_key.sort(key=itemgetter(0))
    partial = [key for key, _ in by_key if key[0] == "~"]
    return list(map(itemgetter(len(set(partial)) == len(partial)), by_key))


def _attributes_of(group: Siblings, codec: ValueCodec) -> Iterable[Any]:
    kind, objects, names = group
    layout = layout_of(kind)
    fields = sorted(layout.fields)
    if len(fields) > 1 and not (layout.other_slots or layout.is_model or layout.stored_names):
        has_dict = hasattr(objects[0], "__dict__")
        if not has_dict or set(fields) >= set().union(*map(vars, objects)):
            with contextlib.suppress(AttributeError):  # a field is not set
                children: list[Any] = reduce(iadd, map(attrgetter(*fields), objects), [])
                names += [",".join(fields)] * len(objects)
                return children
    contents = list(map(codec.attributes_of, objects))
    names += map(",".join, contents)
    return list(_flatten(map(dict.values, contents)))


def sample_of(value: Any, codec: ValueCodec) -> list[tuple[str, Any]]:
    """Return an object's children, of a container the last and first ones, with their steps."""
    kind = codec.stored_type(type(value))
    if kind in CONTAINERS:
        return [(ITEM, item) for item in ends_of(value)[1]]
    children = children_of(group := Siblings(kind, [value], []), codec)
    steps = [f".{name}" for names in group.names for name in names.split(",")]
    return list(zip(steps or [""], children, strict=False))


def ends_of(container: Any) -> tuple[int, list[Any]]:
    """Return a container's length, and its last and first children, without a subclass's code."""
    base: Any = next(each for each in type(container).__mro__ if each in BASE_CONTAINERS)
    if base is tuple:  # it has no ``__reversed__``, and ``reversed`` would call the subclass
        container = tuple.__getitem__(container, slice(None))
    items: Any = dict.items(container) if base is dict else container
    kind: Any = type(items) if base is dict else base
    last = () if base in SETS else getattr(kind, "__reversed__", reversed)(items)
    ends, length = list(islice(last, _END_ITEMS)), kind.__len__(items)
    ends += islice(kind.__iter__(items), min(_END_ITEMS, length - len(ends)))
    return length, list(_flatten(ends)) if base is dict else ends
