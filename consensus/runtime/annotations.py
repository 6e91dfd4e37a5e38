"""Reads the annotations of a program. Nothing here raises for a name that cannot be resolved.

Such a name may be defined further down, or be imported only for type checkers. Since Python 3.14,
``inspect.signature``, ``inspect.getmembers`` and ``__annotations__`` raise ``NameError`` for it.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import inspect
import pkgutil
import re
import sys
import types
import typing
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from consensus.runtime.imports import resolve_lazy

if sys.version_info >= (3, 14):
    import annotationlib

_STANDARD_TYPES: Final = {
    "builtins": "bool int float str bytes list set frozenset tuple",
    "collections": "deque",
    "collections.abc": "Collection Iterable Mapping MutableSequence MutableSet Sequence Set",
    "datetime": "date datetime time timedelta",
    "decimal": "Decimal",
    "ipaddress": "IPv4Address IPv4Network IPv6Address IPv6Network",
    "pathlib": "Path PurePosixPath",
    "types": "NoneType",
    "uuid": "UUID",
    "zoneinfo": "ZoneInfo",
}
_TYPING_MODULES: Final = ("typing", "typing_extensions")
_DOTTED_NAME: Final = re.compile(r"\b[^\W\d][\w.]*+(?!\()")
"""A name in the text of an annotation, unless it is called, as in ``Annotated[int, Gt(0)]``."""
_ALIASES_MAX: Final = 32
"""Ends the search for the meaning of ``type A = A``."""


@functools.cache
def standard_types() -> dict[str, Any]:
    """Return the usual types of the standard library by their names."""
    return {
        name: pkgutil.resolve_name(f"{module}:{name}")
        for module, names in _STANDARD_TYPES.items()
        for name in names.split()
    }


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return ``inspect.signature``; with annotations as texts if they cannot be evaluated."""
    options: dict[str, Any] = {"follow_wrapped": follow_wrapped}
    if sys.version_info >= (3, 14):
        with contextlib.suppress(Exception):
            return inspect.signature(function, **options)
        options["annotation_format"] = annotationlib.Format.STRING
    return inspect.signature(function, **options)


def members_of(kind: type) -> dict[str, Any]:
    """Return the attributes of a class in alphabetical order, without its annotations."""
    return {name: getattr(kind, name, None) for name in dir(kind) if name != "__annotations__"}


def written_annotations(owner: Any) -> dict[str, Any]:
    """Return the own annotations of a function or class. Any of them may be a text."""
    if sys.version_info >= (3, 14):
        for form in annotationlib.Format.VALUE, annotationlib.Format.STRING:
            with contextlib.suppress(Exception):
                return annotationlib.get_annotations(owner, format=form)
        return {}
    return inspect.get_annotations(owner)


def complete_hints_of(owner: Any) -> dict[str, Any]:
    """Return the annotations of a function or class if all can be resolved, and otherwise none.

    Members of all releases must refuse the same calls and describe a program alike, so they use
    this rule. Everything else uses ``hints_of``.
    """
    try:
        return typing.get_type_hints(owner)
    except Exception:  # an annotation can be any expression
        return {}


def hints_of(owner: Any) -> dict[str, Any]:
    """Return those annotations of a function or class that can be resolved.

    A name that is imported under ``TYPE_CHECKING`` does not exist when the program runs. It stands
    for the standard type of that name if there is one, and otherwise affects only its annotation.
    """
    if hints := complete_hints_of(owner):
        return hints
    for base in reversed(owner.__mro__) if isinstance(owner, type) else [owner]:
        namespace = standard_types() | _globals_of(base)
        for name, annotation in written_annotations(base).items():
            hints |= evaluated(name, annotation, namespace)
    return hints


def evaluated(name: str, annotation: Any, namespace: dict[str, Any]) -> dict[str, Any]:
    """Return one annotation by its name; nothing if it cannot be resolved."""
    single = types.SimpleNamespace(__annotations__={name: annotation})
    try:
        return typing.get_type_hints(single, namespace)
    except Exception:
        return {}


def _globals_of(owner: Any) -> dict[str, Any]:
    if inspect.isfunction(owner) and inspect.isfunction(function := inspect.unwrap(owner)):
        return function.__globals__
    module = sys.modules.get(getattr(owner, "__module__", ""))
    return vars(module) if module else {}


def is_alias(hint: Any) -> bool:
    """Return whether a ``type`` statement, or its backport, has created a value."""
    return type(hint).__name__ == "TypeAliasType" and type(hint).__module__ in _TYPING_MODULES


def is_type_form(value: Any) -> bool:
    """Return whether a value is an annotation that stands for other classes, such as ``A | B``."""
    # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
    kind = type(value)
    return kind in (types.GenericAlias, types.UnionType) or kind.__module__ in _TYPING_MODULES


def is_typed_dict(kind: Any) -> bool:
    """Return whether a class is a ``TypedDict``, also one of ``typing_extensions``."""
    return type(kind).__name__ == "_TypedDictMeta"


def unaliased(hint: Any) -> Any:
    """Return the type for which a ``NewType``, a ``type`` statement or ``Annotated`` stands."""
    for _ in range(_ALIASES_MAX):
        origin = typing.get_origin(hint)
        if origin is typing.Annotated:
            hint = typing.get_args(hint)[0]
        elif isinstance(hint, typing.NewType):
            hint = hint.__supertype__
        elif is_alias(origin or hint):
            hint = _meaning(origin or hint, typing.get_args(hint))
        else:
            return types.NoneType if hint is None else hint
    return Any


def _meaning(alias: Any, arguments: tuple[Any, ...]) -> Any:
    """Return the value of a ``type`` statement, with arguments in place of its parameters."""
    try:
        value = alias.__value__
    except Exception:
        return Any
    given = dict(zip(alias.__type_params__, arguments, strict=False))
    if isinstance(value, typing.TypeVar):
        return given.get(value, value)
    if given and typing.get_origin(value):
        with contextlib.suppress(TypeError):  # it has no parameters, or variadic ones
            return value[tuple(given.get(each, each) for each in value.__parameters__)]
    return value


def alternatives_of(hint: Any) -> tuple[Any, ...]:
    """Return the parts of a union; any other annotation is its own single part."""
    is_union = typing.get_origin(hint) in (typing.Union, types.UnionType)
    return typing.get_args(hint) if is_union else (hint,)


def type_text(annotation: Any) -> str:
    """Return an annotation as a program would write it, without the names of modules."""
    kind, parts = typing.get_origin(annotation), typing.get_args(annotation)
    if kind in (typing.Union, types.UnionType):
        return " | ".join(map(type_text, parts))
    if parts:
        return f"{type_text(kind)}[{', '.join(map(type_text, parts))}]"
    if annotation is type(None):
        return "None"
    return getattr(annotation, "__name__", "..." if annotation is ... else repr(annotation))


class ClassSearch:
    """Finds the classes that annotations mention in any form, also beside an unknown name.

    It evaluates no text, and looks up each name in a text on its own. Each method yields only the
    classes that the search has not yielded before.
    """

    def __init__(self) -> None:
        self._seen: dict[int, Any] = {}
        """By ``id``, because an annotation may be unhashable. An alias can contain itself."""

    def in_annotations(self, owner: Any, without: str = "") -> Iterator[type]:
        """Yield the classes in the own annotations, type parameters and bases of a definition."""
        hints = [hint for name, hint in written_annotations(owner).items() if name != without]
        hints += getattr(owner, "__type_params__", ())
        for base in vars(owner).get("__orig_bases__", ()):
            hints += typing.get_args(base)
        return self.in_hints(hints, owner)

    def in_hints(self, hints: Iterable[Any], owner: Any) -> Iterator[type]:
        """Yield the classes in some annotations, whose texts use the names that ``owner`` sees."""
        for hint in hints:
            if id(hint) in self._seen:
                continue
            if type(hint) is str:  # it can mean another class in each module
                yield from self._in_text(hint, owner)
            elif isinstance(hint, typing.ForwardRef):
                yield from self._in_text(hint.__forward_arg__, owner, hint.__forward_module__)
            else:
                self._seen[id(hint)] = hint
                yield from self._in_value(hint, owner)

    def _in_text(self, text: str, owner: Any, module: str | None = None) -> Iterator[type]:
        outer = vars(sys.modules[module]) if module in sys.modules else _globals_of(owner)
        inner = dict(vars(owner)) if isinstance(owner, type) else {}
        values = [_look_up(name, ChainMap(outer, inner)) for name in _DOTTED_NAME.findall(text)]
        return self.in_hints(filter(_can_be_in_annotation, values), owner)

    def _in_value(self, hint: Any, owner: Any) -> Iterator[type]:
        origin, parts = typing.get_origin(hint), typing.get_args(hint)
        if origin is typing.Literal:
            yield from self.in_hints(map(type, parts), owner)
        elif origin is typing.Annotated:
            yield from self.in_hints(parts[:1], owner)
        elif origin is not None:
            yield from self.in_hints([origin, *parts], owner)
        elif isinstance(hint, enum.Enum):  # in the text of a ``Literal``
            yield from self.in_hints([type(hint)], owner)
        elif isinstance(hint, type):
            yield hint
            if is_typed_dict(hint):  # its values are dictionaries, so nobody else looks into it
                yield from self.in_annotations(hint)
        elif isinstance(hint, typing.NewType | typing.TypeVar) or is_alias(hint):
            yield from self.in_hints(_definition_of(hint), hint)


def _can_be_in_annotation(value: Any) -> bool:
    return issubclass(type(value), type | enum.Enum) or is_type_form(value)


def _look_up(dotted_name: str, namespace: Mapping[str, Any]) -> Any:
    first, *attributes = dotted_name.split(".")
    try:
        return functools.reduce(getattr, attributes, resolve_lazy(namespace.get(first)))
    except Exception:
        return None


def _definition_of(hint: Any) -> list[Any]:
    """Return the annotations that define a ``NewType``, a type variable or a ``type`` statement."""
    if isinstance(hint, typing.NewType):
        return [hint.__supertype__]
    with contextlib.suppress(Exception):
        return [hint.__value__] if is_alias(hint) else [hint.__bound__, *hint.__constraints__]
    if sys.version_info >= (3, 14) and is_alias(hint):
        with contextlib.suppress(Exception):
            form = annotationlib.Format.STRING
            return [annotationlib.call_evaluate_function(hint.evaluate_value, form)]
    return []
