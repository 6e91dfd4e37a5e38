"""Finds the default factories that a constructor has called where a profile function sees no call.

Each function yields only the factories that were certainly used, because a clock among them fails
the command.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import itertools
import json
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any, Final

import attrs

from consensus.codec.kinds.defaults import declared_defaults, fields_of
from consensus.codec.kinds.models import is_model, private_defaults
from consensus.codec.kinds.records import stored_attributes

CREATORS: Final = frozenset(
    {"__init__", "model_construct", "model_validate", "model_validate_json"}
    | {"model_validate_strings", "validate_python", "validate_json", "validate_strings"}
)
"""The functions of pydantic that create models and dataclasses."""
_INPUTS: Final = ("data", "obj", "object", "root", "values", "json_data")
"""Their parameters."""
_SEARCHED_VALUES_MAX: Final = 1000


def assigned_factories(frame: FrameType) -> Iterator[Any]:
    """Yield the factories that the generated ``__init__`` of a record is about to call."""
    code = frame.f_code
    if not code.co_filename.startswith("<") or not code.co_argcount:
        return
    arguments = dict(frame.f_locals)
    kind = type(arguments.get(code.co_varnames[0]))
    for name, (_, factory) in declared_defaults(kind).items():
        # attrs removes the underscores before the name of a parameter.
        value = arguments.get(name, arguments.get(name.lstrip("_")))
        if value is attrs.NOTHING or type(value).__name__ == "_HAS_DEFAULT_FACTORY_CLASS":
            yield factory


def validated_factories(frame: FrameType, result: Any) -> Iterator[Any]:
    """Yield the factories that one of the ``CREATORS`` has called for its result."""
    variables = dict(frame.f_locals)
    own, given = variables.get("self"), [variables.get(name) for name in _INPUTS]
    if "__dataclass_self__" in variables:
        own = variables["__dataclass_self__"]
        positional = zip(declared_defaults(type(own)), variables.get("args", ()), strict=False)
        given.append(dict(positional, **variables.get("kwargs", {})))
    if frame.f_code.co_name.endswith("_json"):
        given = list(map(_parsed, given))
    inputs = _values_in(given)
    if len(inputs) > _SEARCHED_VALUES_MAX or any(map(_may_hide_records, inputs)):
        created = [own]
    else:  # a record that was passed in got its defaults earlier
        passed = set(map(type, inputs))
        found = _values_in([result, own], only_given=True)
        created = [each for each in found if type(each) not in passed]
    for record in created:
        if is_model(type(record)):
            yield from _factories_of_model(record)
        elif dataclasses.is_dataclass(type(record)):
            yield from _factories_of_dataclass(record, inputs)


def _parsed(text: Any) -> Any:
    with contextlib.suppress(TypeError, ValueError, RecursionError):
        return json.loads(text)
    return text


def _factories_of_model(model: Any) -> Iterator[Any]:
    fields_set = getattr(model, "__pydantic_fields_set__", None)
    if fields_set is None:  # after an error
        return
    for name, field in type(model).model_fields.items():
        if name not in fields_set:
            yield field.default_factory
    yield from (factory for _, factory in private_defaults(type(model)).values())


def _factories_of_dataclass(record: Any, inputs: list[Any]) -> Iterator[Any]:
    """A dataclass does not record which fields were given, so no input may have the field."""
    kind = type(record)
    factories = {name: factory for name, (_, factory) in declared_defaults(kind).items()}
    for name, field in getattr(kind, "__pydantic_fields__", {}).items():
        factories[name] = field.default_factory
    dictionaries = [each for each in inputs if type(each) is dict]
    # Without a dictionary of its fields, it has aliases, or the program has created it.
    required = {name for name, it in fields_of(kind).items() if not (it or factories.get(name))}
    if any(required <= each.keys() <= factories.keys() for each in dictionaries):
        for name in factories.keys() & stored_attributes(record).keys():
            if not any(name in each for each in dictionaries):
                yield factories[name]


def _may_hide_records(value: Any) -> bool:
    if type(value) in (dict, list, tuple, str, bytes) or is_model(type(value)):
        return False
    if dataclasses.is_dataclass(type(value)):
        return False
    has_parts = isinstance(value, Iterable) or hasattr(value, "__dict__")
    return has_parts and not isinstance(value, enum.Enum)


def _values_in(values: Iterable[Any], *, only_given: bool = False) -> list[Any]:
    """Return some values, and those in their records, dictionaries and sequences, up to a limit.

    ``only_given`` omits a model's defaults, except models, which know their own given fields.
    """
    found = list(values)
    for value in itertools.islice(found, _SEARCHED_VALUES_MAX):  # grows with the inner values
        parts = value
        if is_model(type(value)) and only_given:
            names = getattr(value, "__pydantic_fields_set__", ())
            parts = {k: it for k, it in vars(value).items() if k in names or is_model(type(it))}
        elif is_model(type(value)) or dataclasses.is_dataclass(type(value)):
            parts = stored_attributes(value)
        if type(parts) is dict:
            found += itertools.islice(parts.values(), _SEARCHED_VALUES_MAX)
        elif type(parts) in (list, tuple):
            found += parts[:_SEARCHED_VALUES_MAX]
    return found
