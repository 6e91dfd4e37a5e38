"""Reads the annotations of a program. Nothing here raises for a name that cannot be resolved.

Such a name may be defined further down, or be imported only for type checkers.
``inspect.signature``, ``inspect.getmembers`` and ``__annotations__`` raise ``NameError`` for it.
"""

from __future__ import annotations

import annotationlib
import ast
import contextlib
import enum
import functools
import importlib.util
import inspect
import pkgutil
import re
import sys
import types
import typing
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from consensus.runtime import hiding
from consensus.runtime.hiding import is_type_form as is_type_form
from consensus.runtime.imports import resolve_lazy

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
    with contextlib.suppress(Exception):
        return inspect.signature(function, follow_wrapped=follow_wrapped)
    form = annotationlib.Format.STRING
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=form)


def members_of(kind: type) -> dict[str, Any]:
    """Return the attributes of a class in alphabetical order, without its annotations."""
    return {name: getattr(kind, name, None) for name in dir(kind) if name != "__annotations__"}


def written_annotations(owner: Any) -> dict[str, Any]:
    """Return the own annotations of a function or class. Any of them may be a text."""
    with contextlib.suppress(Exception):
        return annotationlib.get_annotations(owner, format=annotationlib.Format.VALUE)
    return _annotation_texts(owner)


def complete_hints_of(owner: Any) -> dict[str, Any]:
    """Return the annotations of a function or class if Python resolves all, and otherwise none.

    Members of all releases must apply the same logged calls, name classes alike and describe a
    program alike, so they use this rule. Everything else uses ``hints_of``.
    """
    try:
        return typing.get_type_hints(owner)
    except Exception:  # an annotation can be any expression
        return {}


def uncovered_hints_of(owner: Any) -> dict[str, Any]:
    """Return what ``complete_hints_of`` would return if no member of the class hid a type.

    For a class it may omit the annotations of the bases.
    """
    uncovered = _uncovered_annotations(owner)
    if not uncovered:
        return complete_hints_of(owner)
    annotations = written_annotations(owner) | uncovered
    hints = _evaluated_each(annotations, owner, _globals_of(owner))
    return hints if len(hints) == len(annotations) else {}


def hints_of(owner: Any) -> dict[str, Any]:
    """Return those annotations of a function or class that can be resolved.

    A method or property never hides a type of the same name. A name that is imported under
    ``TYPE_CHECKING`` does not exist when the program runs. It is resolved if it is a usual type of
    the standard library, and otherwise affects only its annotation.
    """
    complete = complete_hints_of(owner)
    hints = dict(complete)
    for base in reversed(owner.__mro__[:-1]) if isinstance(owner, type) else [owner]:
        written, pending = written_annotations(base), _uncovered_annotations(base)
        hints |= {name: complete[name] for name in written if name in complete}  # an override
        if pending := pending if complete else written | pending:
            resolved = _evaluated_each(pending, base, _standard_types_in(base) | _globals_of(base))
            hints |= resolved
            for name in pending.keys() - resolved.keys():
                hints.pop(name, None)
    return hints


def _uncovered_annotations(owner: Any) -> dict[str, Any]:
    """Return replacements for the own annotations in which a member of a class may hide a type."""
    members, outer = hiding.members_seen_by(owner), _globals_of(owner)

    def hidden(names: Iterable[str]) -> set[str]:
        return {name for name in names if hiding.hides_type(name, members, outer)}

    if names := hidden(hiding.deferred_names(owner)):
        try:
            if (values := hiding.deferred_without(owner, names)) is not None:
                return values
        except Exception:  # such as a name under ``TYPE_CHECKING``
            return _annotation_texts(owner)
    uncovered = {}
    for name, hint in written_annotations(owner).items():
        text = hint.__forward_arg__ if isinstance(hint, typing.ForwardRef) else hint
        if type(text) is str:
            if members and hidden(each.partition(".")[0] for each in _DOTTED_NAME.findall(text)):
                uncovered[name] = text
        elif (named := hiding.with_member_names(hint)) is not hint:
            uncovered[name] = named
        elif hint is members.get(name, ...) and hidden([name]):  # as in ``date: date = None``
            uncovered[name] = name
    return uncovered


def _annotation_texts(owner: Any) -> dict[str, Any]:
    with contextlib.suppress(Exception):
        return annotationlib.get_annotations(owner, format=annotationlib.Format.STRING)
    return {}


def _evaluated_each(
    annotations: Mapping[str, Any], owner: Any, namespace: dict[str, Any]
) -> dict[str, Any]:
    """Return the annotations that can be resolved, also with the types inside their class."""
    members = hiding.members_seen_by(owner)
    outer = _globals_of(owner)
    inner = {
        name: member
        for name, member in members.items()
        if name not in outer and not hiding.hides_type(name, members, namespace)
    }
    hints: dict[str, Any] = {}
    for name, annotation in annotations.items():
        hints |= evaluated(name, annotation, namespace, inner)
    return hints


def evaluated(
    name: str, annotation: Any, namespace: dict[str, Any], inner: dict[str, Any] | None = None
) -> dict[str, Any]:
    """Return one annotation by its name; nothing if it cannot be resolved."""
    single = types.SimpleNamespace(__annotations__={name: annotation})
    try:
        return typing.get_type_hints(single, namespace, inner)
    except Exception:
        return {}


def _standard_types_in(owner: Any) -> dict[str, Any]:
    """Return ``standard_types``, without the names that the owner's module gives to other types."""
    standard = standard_types()
    module = sys.modules.get(_globals_of(owner).get("__name__", ""))
    origins = _origins_of_standard_names(module) if module else {}
    return {
        name: kind
        for name, kind in standard.items()
        if name not in origins or _look_up_loaded(origins[name]) is kind
    }


@functools.lru_cache(maxsize=256)
def _origins_of_standard_names(module: types.ModuleType) -> dict[str, str]:
    """Return "module:name" for each such name that a source defines, or takes from a package."""
    try:
        tree = ast.parse(inspect.getsource(module))
    except OSError, SyntaxError, TypeError, ValueError:
        return {}
    origins: dict[str, str] = {}
    statements: list[ast.AST] = [*tree.body]
    for statement in statements:  # grows with the blocks
        match statement:
            case ast.If() | ast.Try():
                statements += statement.body
            case ast.ClassDef(name) | ast.Assign([ast.Name(name)]):
                origins[name] = f"{module.__name__}:{name}"
            case ast.ImportFrom(source, aliases, level):
                if level or (source or "").partition(".")[0] not in sys.stdlib_module_names:
                    path = "." * level + (source or "")
                    with contextlib.suppress(ImportError):
                        path = importlib.util.resolve_name(path, module.__package__)
                    origins |= {it.asname or it.name: f"{path}:{it.name}" for it in aliases}
    return {name: origin for name, origin in origins.items() if name in standard_types()}


def _look_up_loaded(origin: str) -> Any:
    """Return the value of "module:name" without an import; None if it is not there."""
    module, _, name = origin.partition(":")
    return getattr(sys.modules.get(module), "__dict__", {}).get(name)


def _globals_of(owner: Any) -> dict[str, Any]:
    if inspect.isfunction(owner) and inspect.isfunction(function := inspect.unwrap(owner)):
        return function.__globals__
    module = sys.modules.get(getattr(owner, "__module__", ""))
    return vars(module) if module else {}


def is_alias(hint: Any) -> bool:
    """Return whether a ``type`` statement, or its backport, has created a value."""
    return type(hint).__name__ == "TypeAliasType" and type(hint).__module__ in _TYPING_MODULES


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
    return with_arguments(value, dict(zip(alias.__type_params__, arguments, strict=False)))


def with_arguments(value: Any, given: Mapping[Any, Any]) -> Any:
    """Return an annotation with the ``given`` types in place of its type variables."""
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
    if is_alias(hint):
        with contextlib.suppress(Exception):
            form = annotationlib.Format.STRING
            return [annotationlib.call_evaluate_function(hint.evaluate_value, form)]
    return []
