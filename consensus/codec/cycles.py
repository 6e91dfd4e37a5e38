"""Finds the objects that contain themselves, and writes them without their content.

The reader creates such an object empty, so that its content can refer to it; see ``references``.
"""

from __future__ import annotations

import copy
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from consensus.codec.kinds import models, records
from consensus.codec.plain import SCALARS, dumps_json
from consensus.codec.references import tag_start
from consensus.codec.table.mapping import Table
from consensus.codec.tags import split

if TYPE_CHECKING:
    from consensus.codec.values import ValueCodec

FILLED: Final = (list, deque, set, dict, OrderedDict, Counter, defaultdict)
"""The containers that can be created empty and filled later."""


def find_shared(
    codec: ValueCodec,
    values: Iterable[Any],
    seen: dict[int, Any],
    outer: set[int],
    shared: dict[int, Any],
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
        if kind in FILLED or not is_mutable:
            children = chain(value, value.values()) if isinstance(value, dict) else value
        elif (form := codec.form_of(kind)) and form.is_record:
            children = codec.attributes_of(value).values()
            is_mutable = not records.layout_of(kind).is_frozen
        elif form and form.has_children:
            children = [form.content_of(value)]
        elif kind not in (bytearray, Table):
            continue
        if is_mutable:
            seen[key] = value
        outer.add(key)
        is_cyclic |= find_shared(codec, children, seen, outer, shared)
        outer.discard(key)
    return is_cyclic


def is_filled(codec: ValueCodec, kind: type) -> bool:
    """Return whether an instance can be created empty and receive its content later."""
    is_fixed = issubclass(kind, tuple) or models.is_struct(kind)
    return kind in FILLED or (codec.is_record(kind) and not is_fixed)


def empty_text(codec: ValueCodec, value: Any) -> str:
    """Return the text of the incomplete object that stands for ``value`` in a snapshot."""
    kind = codec.stored_type(type(value))
    form = codec.form_of(kind)
    if id(value) in codec.owner:
        return "null"
    if kind in FILLED:
        (empty := copy.copy(value)).clear()
        return codec.text(empty)
    if is_filled(codec, kind):
        return shallow_text(codec, value)
    content = form.content_of(value) if form and form.family == "copy" else None
    if not (form and content) or content.get("new") or content.get("call") or "keywords" in content:
        raise TypeError(
            f"a {kind.__name__} contains itself; refer to the outer object by a key instead"
        )
    creation = {key: content[key] for key in ("new", "call") if key in content}
    return f"{tag_start(f'copy {form.name}')}{dumps_json(creation)}}}"


def shallow_text(codec: ValueCodec, record: Any) -> str:
    """Return the text of a record with only the attributes that contain no other objects."""

    def is_leaf(value: Any) -> bool:
        if type(value) is tuple:
            return all(map(is_leaf, value))
        form = codec.form_of(kind := codec.stored_type(type(value)))
        is_container = kind in FILLED or kind in (frozenset, bytearray, Table)
        return kind in SCALARS or not (is_container or form is None or form.has_children)

    tag, content = split(codec, record)
    layout = records.layout_of(type(record))
    names = sorted(content.keys() - layout.caches)
    leaves = {name: content[name] for name in names if is_leaf(content[name])}
    stored = (layout.stored_names.get(name, name) for name in layout.fields)
    leaves[records.UNSET] = [name for name in stored if name not in leaves]
    return f"{tag_start(tag)}{codec.container_text(leaves, None, '.{}')}}}"
