"""The classes whose instances a machine accepts as values: records and enumerations.

Stored and transmitted values name their class without its module, so a module can be moved, or run
as ``__main__`` on one member only. Names are looked up here; data never causes an import.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import inspect
import sys
import typing
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import attrs

Default = Callable[[], Any] | None

_HASH_CACHE: Final = "_attrs_cached_hash"
_FRAMEWORK_PACKAGES: Final = ("consensus", "abc", "builtins", "typing")


class ClassTable:
    """The classes in the modules of a machine and its base classes, and in their annotations."""

    def __init__(self, machine: type = object) -> None:
        self._machine = machine
        self._classes: dict[str, type] = {}

    def find(self, name: str) -> type:
        """Return a class by its name.

        Raises:
            TypeError: the machine does not know such a class.
        """
        if name not in self._classes:
            self._classes = self._collect()  # a class may be defined after its machine
        if name not in self._classes:
            raise TypeError(
                f"{self._machine.__name__} does not know the class {name}: define or import it in "
                f"the machine's module. If it was renamed, add `{name} = NewName` there"
            )
        return self._classes[name]

    def name_of(self, kind: type) -> str:
        """Return the name of a class; raise ``TypeError`` unless ``find`` returns that class."""
        if self.find(kind.__name__) is not kind:
            raise TypeError(
                f"{self._machine.__name__} knows another class named {kind.__name__}: "
                "rename one of them"
            )
        return kind.__name__

    def _collect(self) -> dict[str, type]:
        classes: dict[str, type] = {}
        pending: list[Any] = []
        for base in self._machine.__mro__:
            if base.__module__.partition(".")[0] in _FRAMEWORK_PACKAGES:
                continue
            module = getattr(sys.modules.get(base.__module__), "__dict__", {})
            for name, value in {**module, **vars(base)}.items():
                if is_value_class(value):
                    pending.append(classes.setdefault(name, value))
            pending += [base, *filter(inspect.isfunction, vars(base).values())]
        for annotated in pending:  # grows with the classes that are found
            for kind in _value_classes([annotated, *_annotations(annotated)]):
                if kind.__name__ not in classes:
                    classes[kind.__name__] = kind
                    pending.append(kind)
        return classes


def is_value_class(kind: Any) -> bool:
    """Return whether ``kind`` is a dataclass, attrs class, named tuple or enumeration."""
    # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
    return issubclass(type(kind), type) and (
        dataclasses.is_dataclass(kind)
        or attrs.has(kind)
        or issubclass(kind, enum.Enum)
        or (issubclass(kind, tuple) and hasattr(kind, "_fields"))
    )


def content_of(value: Any) -> Any:
    """Return the fields of a record, or the value of an enumeration's member."""
    if isinstance(value, enum.Enum):
        return value.value
    names = _defaults(value.__class__)
    # Attributes that are not fields, as from __post_init__, belong to the state too.
    content = {**{name: getattr(value, name) for name in names}, **getattr(value, "__dict__", {})}
    content.pop(_HASH_CACHE, None)
    return content


def instance_of(kind: type, content: Any) -> Any:
    """Return the object for a result of ``content_of``. Fields that are new get their defaults."""
    if issubclass(kind, enum.Enum):
        return kind(content)
    if issubclass(kind, tuple):
        return kind(**content)
    # Converters and __post_init__ have run when the original was created.
    record: Any = object.__new__(kind)
    if attrs.has(kind) and _HASH_CACHE in getattr(
        getattr(kind.__hash__, "__code__", None), "co_names", ()
    ):
        object.__setattr__(record, _HASH_CACHE, None)
    for name, value in content.items():
        if name.startswith("__"):
            raise TypeError(f"{kind.__name__} has no field {name!r}")
        object.__setattr__(record, name, value)
    for name, default in _defaults(record.__class__).items():
        if name not in content:
            if default is None:
                raise TypeError(
                    f"a stored {kind.__name__} lacks {name!r}: give it a default "
                    "that is constant or an empty collection"
                )
            object.__setattr__(record, name, default())
    return record


@functools.cache
def _defaults(kind: Any) -> Mapping[str, Default]:
    """Return the fields of a record class, each with the function that returns its default."""
    creator = next(base for base in kind.__mro__ if "__new__" in vars(base))
    if creator is not object and "_fields" not in vars(creator):
        raise TypeError(f"{kind.__name__} has its own __new__ and cannot be replicated")
    if dataclasses.is_dataclass(kind):
        return {
            field.name: _default(field.default, field.default_factory)
            for field in dataclasses.fields(kind)
        }
    if attrs.has(kind):
        return {
            field.name: _default(field.default, getattr(field.default, "factory", None))
            for field in attrs.fields(kind)
        }
    return dict.fromkeys(kind._fields)


def _default(value: Any, factory: Any) -> Default:
    if callable(factory):
        # Other factories, such as uuid4, may return another value on each member.
        return typing.cast(Default, factory) if factory in (list, dict, set, tuple) else None
    return None if value is dataclasses.MISSING or value is attrs.NOTHING else lambda: value


def _annotations(annotated: Any) -> list[Any]:
    try:
        return list(typing.get_type_hints(annotated).values())
    except Exception:  # such as names that are imported for type checkers only
        return []


def _value_classes(annotations: list[Any]) -> Iterator[type]:
    for annotation in annotations:
        kind = typing.get_origin(annotation) or annotation
        if is_value_class(kind):
            yield kind
        yield from _value_classes(list(typing.get_args(annotation)))
