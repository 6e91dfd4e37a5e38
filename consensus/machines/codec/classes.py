"""The classes whose instances a machine accepts as values: records and enumerations.

Stored and transmitted values name their class without its module, so a module can be moved, or run
as ``__main__`` on one member only. Names are looked up here; data never causes an import.
"""

from __future__ import annotations

import abc
import inspect
import sys
import typing
from collections.abc import Iterator
from typing import Any, Final

from consensus.machines.codec.models import generic_origin, is_model
from consensus.machines.codec.records import is_value_class

_FRAMEWORK_PACKAGES: Final = ("consensus", "builtins", "typing")


def own_bases(machine: type) -> list[type]:
    """Return a machine's class and its base classes, without those of the framework."""
    return [
        base
        for base in machine.__mro__
        if base.__module__.partition(".")[0] not in _FRAMEWORK_PACKAGES
        and base is not abc.ABC  # a class that ``type()`` creates has that module too
    ]


class ClassTable:
    """The classes in the modules of a machine and its base classes, and in their annotations."""

    def __init__(self, machine: type = object) -> None:
        self.machine = machine
        self.tried: set[Any] = set()
        """The record classes and members of enumerations that were written and read once."""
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
                f"{self.machine.__name__} does not know the class {name}: define or import it in "
                f"the machine's module. If it was renamed, add `{name} = NewName` there"
            )
        return self._classes[name]

    def name_of(self, kind: type) -> str:
        """Return the name of a class; raise ``TypeError`` unless ``find`` returns that class."""
        if self._classes.get(kind.__name__) is kind:
            return kind.__name__
        if origin := generic_origin(kind):
            name = self.name_of(origin)
            return kind.__name__ if self._classes.get(kind.__name__) is kind else name
        if self.find(kind.__name__) is not kind:
            raise TypeError(
                f"{self.machine.__name__} knows another class named {kind.__name__}: "
                "rename one of them"
            )
        return kind.__name__

    def _collect(self) -> dict[str, type]:
        classes: dict[str, type] = {}
        pending: list[Any] = []
        for base in own_bases(self.machine):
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


def _annotations(annotated: Any) -> list[Any]:
    if is_value_class(annotated) and is_model(annotated):
        fields = annotated.model_fields.values()
        return [generic_origin(annotated), *(field.annotation for field in fields)]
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
