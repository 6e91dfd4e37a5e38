"""Creates a value from its tag and its content, also if its class has changed since."""

from __future__ import annotations

import enum
import functools
import json
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import timezone
from itertools import chain
from types import NoneType
from typing import TYPE_CHECKING, Any, Final

from consensus.codec import columns
from consensus.codec.corrections import release_of_values
from consensus.codec.cycles import FILLED
from consensus.codec.kinds import models, protocol, records, registry
from consensus.codec.kinds.conversions import (
    FACTORIES,
)
from consensus.codec.kinds.forms import standard_form
from consensus.codec.reading.readers import reader_of
from consensus.codec.references import ReadObjects
from consensus.codec.table.mapping import Table, table_of
from consensus.codec.table.rows import RowGroup
from consensus.runtime.behaviours import FIELDS_IN_DECLARED_ORDER
from consensus.runtime.logs import get_logger

if TYPE_CHECKING:
    from consensus.codec.values import ValueCodec

log = get_logger("consensus.methods")

CLASS_FAMILIES: Final = ("class", "record", "type", "object", "copy", "error")
"""The tags that begin with these words name a class."""
_FACTORIES: Final = {**FACTORIES, "Table": Table}


def value_of(codec: ValueCodec, tag: str, content: Any, shared: ReadObjects | None) -> Any:
    """Return a tagged value whose content is decoded. Only snapshots have ``shared`` objects."""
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
            return columns.values_of(name, content, codec.object_of, shared)
        case "rows" if shared is not None:
            return RowGroup.of_pairs(content, codec.for_rows(), shared.has_graphs)
        case "graph" if shared is not None or codec.canonical:
            if shared is not None:
                shared.has_graphs = True
            return json.loads(content[1], object_pairs_hook=_graph_hook(codec))
        case "table":
            shares = shared.has_graphs if shared else codec.canonical
            return table_of(content, codec.for_rows(), shares)
        case "zone":
            return timezone(*content)
        case "factory":
            stored, items = content
            factory = class_of_tag(codec, stored) if " " in stored else _FACTORIES[stored]
            return defaultdict(factory, items)
        case "pydantic":
            return models.wrap(name, content)
    if (kind := class_of_tag(codec, tag)) is NoneType:
        return None
    form = registry.BY_TYPE.get(kind) if family != "class" and family != "record" else None
    form = form or standard_form(kind) or codec.classes.form_of(kind)
    if form is None or (family == "copy" and form.family not in ("copy", "object", "type")):
        raise TypeError("its class is stored in another way now")
    if family == "copy":  # also if the class has lost its hooks
        return protocol.instance_of(kind, content)
    if family in ("class", "record") and tag not in codec.readers:
        codec.readers[tag] = reader_of(kind, form, is_sorted=codec.canonical)
    if (
        form.is_record
        and codec.canonical
        and FIELDS_IN_DECLARED_ORDER.applies_in(release_of_values())
    ):
        content = _in_declared_order(kind, content)
    if form.is_record or form.family == "copy":
        return records.instance_of(kind, _without_removed(codec, kind, content))
    try:
        return form.value_of(content)
    except ValueError:
        members = (each.rpartition(".")[0] for each in _dropped_names(codec))
        if issubclass(kind, enum.Enum) and not {name, kind.__name__}.isdisjoint(members):
            return None
        raise


def class_of_tag(codec: ValueCodec, tag: str) -> type:
    """Return the class that a tag names; ``NoneType`` if the program has dropped that class."""
    family, _, name = tag.partition(" ")
    if family not in ("class", "record") and name in registry.BY_NAME:
        return registry.BY_NAME[name]
    try:
        return codec.classes.find(name if family in CLASS_FAMILIES else tag)
    except TypeError:
        if name in _dropped_names(codec):
            return NoneType
        if family == "type":
            raise TypeError("call register_type for it in the machine's module") from None
        raise


def complete(codec: ValueCodec, empty: Any, value: Any) -> None:
    """Give the object for a result of ``cycles.empty_text`` the content of ``value``."""
    if type(value) in FILLED:
        empty.clear()
        (empty.extend if type(value) in (list, deque) else empty.update)(value)
    elif codec.is_record(type(value)):
        records.fill(empty, records.content_of(value))
    else:
        content = protocol.content_of(value)
        if "items" in content:
            empty.clear()
        protocol.fill(empty, content)


def _graph_hook(codec: ValueCodec) -> Callable[[list[tuple[str, Any]]], Any]:
    """Return ``object_of`` for one row with references."""
    shared = ReadObjects(functools.partial(complete, codec), {})
    shared.has_graphs = True
    return functools.partial(codec.object_of, shared=shared)


def _dropped_names(codec: ValueCodec) -> Iterable[str]:
    """Return the classes and members of enumerations whose stored values are read as None."""
    return () if codec.strict else getattr(codec.classes.machine, "__dropped__", ())


def _without_removed(codec: ValueCodec, kind: type, content: dict[str, Any]) -> dict[str, Any]:
    """Drop the fields that a class with slots has no place for."""
    accepted = records.layout_of(kind).accepted
    if accepted is None or codec.strict or accepted.issuperset(content):
        return content
    for name in content.keys() - accepted:
        if (kind.__name__, name) not in codec.classes.dropped:
            codec.classes.dropped.add((kind.__name__, name))
            log.warning(f"{kind.__name__} has no field {name!r}, so its values are dropped")
    return {name: value for name, value in content.items() if name in accepted}


def _in_declared_order(kind: type, content: dict[str, Any]) -> dict[str, Any]:
    """Undo the sorting of a row's attributes, as far as their class declares them."""
    layout = records.layout_of(kind)
    fields = (layout.stored_names.get(name, name) for name in layout.fields)
    return {name: content[name] for name in fields if name in content} | content
