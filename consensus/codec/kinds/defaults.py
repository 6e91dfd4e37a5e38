"""The declared fields of record classes, and the defaults that a stored record can get.

Each member fills in a new field on its own, when it loads a record. So only a default that is the
same in every process at every time qualifies. That is decided from the declaration: two calls of a
factory would also agree for ``date.today``.
"""

from __future__ import annotations

import copy
import dataclasses
import functools
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from types import CodeType, FunctionType
from typing import Any, Final

import attrs

from consensus.codec.kinds import models
from consensus.codec.table.mapping import Table

Default = Callable[[], Any] | None
"""Returns a field's default; None if the field has no constant default."""

_REQUIRED: Final = (attrs.NOTHING, None)
_COLLECTIONS: Final = (list, dict, set, tuple, frozenset, deque, Counter, OrderedDict, Table)
_SIMPLE_TYPES: Final = (bool, int, float, str, bytes, bytearray, Decimal, timedelta)
_CONSTRUCTION_HOOKS: Final = ("__post_init__", "__attrs_pre_init__", "__attrs_post_init__")


def declared_defaults(kind: Any) -> dict[str, tuple[Any, Any]]:
    """Return the declared fields of a class, each with its default and its factory."""
    if dataclasses.is_dataclass(kind):
        return {
            field.name: (field.default, field.default_factory) for field in dataclasses.fields(kind)
        }
    if attrs.has(kind):
        return {
            field.name: (field.default, getattr(field.default, "factory", None))
            for field in attrs.fields(kind)
        }
    if models.is_model(kind):
        return {
            name: _REQUIRED if field.is_required() else (field.default, field.default_factory)
            for name, field in kind.model_fields.items()
        }
    if models.is_struct(kind):
        return {name: given or _REQUIRED for name, given in models.struct_fields(kind).items()}
    return dict.fromkeys(getattr(kind, "_fields", ()) if issubclass(kind, tuple) else (), _REQUIRED)


def fields_of(kind: Any) -> dict[str, Default]:
    """Return the declared fields of a class, each with the function that returns its default."""
    return {name: _default(*given) for name, given in declared_defaults(kind).items()}


def private_attributes_of(kind: type) -> dict[str, Default]:
    """Return the private attributes that the constructor of a model gives a value."""
    return {name: _default(*given) for name, given in models.private_defaults(kind).items()}


def validators_of(kind: Any) -> list[Any]:
    """Return the functions that pydantic or attrs calls when it creates an instance."""
    if attrs.has(kind):
        hooks = [
            hook for field in attrs.fields(kind) for hook in (field.converter, field.validator)
        ]
        return [part for hook in hooks for part in getattr(hook, "_validators", [hook])]
    if not models.is_model(kind):
        return []
    decorators = kind.__pydantic_decorators__
    names = ["model_post_init", *decorators.field_validators, *decorators.model_validators]
    return [vars(kind).get(name) for name in names]


def _default(value: Any, factory: Any) -> Default:
    if callable(factory):
        return factory if _is_constant_factory(factory) else None
    if value is dataclasses.MISSING or value is attrs.NOTHING:
        return None
    return functools.partial(copy.deepcopy, value) if value.__hash__ is None else lambda: value


def _is_constant_factory(factory: Any) -> bool:
    if type(factory) is FunctionType:
        return _returns_literal(factory.__code__)
    if factory in _COLLECTIONS or factory in _SIMPLE_TYPES:
        return True
    return isinstance(factory, type) and _is_constant_record(factory)


def _returns_literal(code: CodeType) -> bool:
    """Return whether a function has no access to anything but its own constants."""
    has_variables = code.co_names or code.co_varnames or code.co_freevars
    return not has_variables and CodeType not in map(type, code.co_consts)


def _is_constant_record(kind: Any) -> bool:
    """Return whether a record class, called without arguments, only assigns constant defaults."""
    defaults = fields_of(kind) | private_attributes_of(kind)
    required = {name for name, default in defaults.items() if default is None}
    if not defaults or required.difference(getattr(kind, "_field_defaults", ())):
        return False
    return models.has_plain_constructor(kind) if models.is_model(kind) else _only_assigns(kind)


def _only_assigns(kind: Any) -> bool:
    """Return whether the constructor of a class is generated, and calls no code of the program."""
    if any(hasattr(kind, hook) for hook in (*_CONSTRUCTION_HOOKS, "__pydantic_validator__")):
        return False
    if attrs.has(kind) and any(field.converter for field in attrs.fields(kind)):
        return False
    for constructor in kind.__new__, kind.__init__:
        code = getattr(constructor, "__code__", None)
        if code is not None and not code.co_filename.startswith("<"):
            return False
    return True
