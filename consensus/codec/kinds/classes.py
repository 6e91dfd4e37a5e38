"""The classes whose instances a machine accepts as values.

Stored and transmitted values name their class without its module, so a module can be moved, or run
as ``__main__`` on one member only. Names are looked up here; data never causes an import.

The search has several rounds. A later round only adds classes whose names are free, so a name in
stored data keeps its class, and a class keeps its name, in all releases.
"""

from __future__ import annotations

import abc
import builtins
import contextlib
import inspect
import sys
import typing
from collections import Counter, OrderedDict, UserDict, UserList, deque
from collections.abc import Callable, Container, Iterable, Iterator
from types import ModuleType
from typing import Any, Final

from consensus.codec.kinds import registry
from consensus.codec.kinds.defaults import declared_defaults
from consensus.codec.kinds.forms import Form, object_form, standard_form
from consensus.codec.kinds.models import generic_origin, is_model, is_struct
from consensus.codec.kinds.modules import has_stable_commands, imported_modules, shipped_modules
from consensus.codec.kinds.records import is_value_class
from consensus.runtime.annotations import (
    ClassSearch,
    complete_hints_of,
    is_type_form,
    uncovered_hints_of,
)
from consensus.runtime.behaviours import CLASSES_OF_MODULES, HIDDEN_CLASSES, OWN_DISTRIBUTION
from consensus.runtime.imports import variables_of
from consensus.runtime.releases import Release

_MISSING_MAX: Final = 100
_FRAMEWORK_PACKAGES: Final = ("consensus", "builtins", "typing")
_HARMLESS_BASES: Final = (
    *(object, abc.ABC, typing.Generic, typing.Protocol, int, float, str, bytes, tuple, list, dict),
    *(set, frozenset, deque, Counter, OrderedDict, UserDict, UserList),
)
_BUILT_IN: Final[dict[str, type]] = {
    name: value
    for name, value in vars(builtins).copy().items()
    if isinstance(value, type) and issubclass(value, Exception)
}


def is_of_framework(definition: Any) -> bool:
    """Return whether a class or a function is not the user's."""
    return str(definition.__module__).partition(".")[0] in _FRAMEWORK_PACKAGES


def own_bases(machine: type) -> list[type]:
    """Return a machine's class and its base classes, without those of the framework."""
    return [
        base
        for base in machine.__mro__
        if not is_of_framework(base)
        and base is not abc.ABC  # a class that ``type()`` creates has that module too
    ]


class ClassTable:
    """The classes in the modules of a machine and its base classes, and in their annotations."""

    def __init__(self, machine: type = object) -> None:
        self.machine = machine
        self.tried: set[Any] = set()
        """The record classes and members of enumerations that were written and read once."""
        self.has_defaults = False
        """Whether a ``defaultdict`` has occurred among the values."""
        self.dropped: set[tuple[str, str]] = set()
        """The classes and names of removed fields that stored records still had."""
        self.large_attributes: set[str] = set()
        """The attributes for which a table was suggested."""
        self.row_codec: Any = None
        """The result of ``ValueCodec.for_rows``."""
        self._classes: dict[str, type] = {}
        self._ordinary: dict[str, type] = {}
        """The classes that need level 3. Those inside a class have names like ``Order.Status``."""
        self.full_names: dict[type, str] = {}
        """The names of classes inside classes, if their short names are ambiguous."""
        self.indirect: dict[type, Release] = {}
        """The classes of the last three rounds, each with the first release that knows it."""
        self.short_names: dict[str, type] = {}
        """The names that were read, and that only an earlier Python writes; see ``_search``."""
        self._forms: dict[type, Form | None] = {}
        self._missing: dict[str, list[int]] = {}
        """The names that a search has not found, each with the ``_namespace_sizes`` of then."""

    def by_name(self) -> dict[str, type]:
        """Search the classes again, because one may be defined after its machine."""
        self._classes = self._collect(_annotations)
        ordinary = self._collect_ordinary()
        classes = {**ordinary, **self._classes}
        counts = Counter(kind.__name__ for kind in set(classes.values()))
        self.full_names = {
            kind: name
            for name, kind in ordinary.items()
            if counts[kind.__name__] > 1 and name == _full_name(kind)
        }
        modules = self._modules(imported_modules)
        of_modules = self._collect_from_modules(modules, classes)
        hidden = self._collect_hidden(classes | of_modules)
        indirect = dict.fromkeys(of_modules.values(), CLASSES_OF_MODULES.since)
        indirect |= dict.fromkeys(hidden.values(), HIDDEN_CLASSES.since)
        shipped = self._collect_shipped(modules, classes | of_modules | hidden)
        self.indirect = indirect | dict.fromkeys(shipped.values(), OWN_DISTRIBUTION.since)
        self._ordinary = ordinary | of_modules | hidden | shipped
        return {**self._ordinary, **self._classes}

    def before_last_round(self) -> dict[str, type]:
        """Return the classes of ``by_name`` that release 0.9 knows. Code hashes depend on them."""
        return {
            name: kind
            for name, kind in self.by_name().items()
            if self.indirect.get(kind) != OWN_DISTRIBUTION.since
        }

    def dropped_names(self) -> set[str]:
        """Return the machine's ``__dropped__``. A field of a class is dropped in subclasses too."""
        names = set(getattr(self.machine, "__dropped__", ()))
        fields = [name.rpartition(".") for name in names if "." in name]
        classes = self.by_name() if fields else {}
        for name, kind in classes.items():
            for owner, _, field in fields:
                bases = kind.__mro__[1:]
                is_inherited = classes.get(owner) in bases or owner in map(_full_name, bases)
                if is_inherited and field not in declared_defaults(kind):
                    names.add(f"{name}.{field}")
        return names

    def in_arguments_of(self, functions: Iterable[Callable[..., Any]]) -> set[str]:
        """Return the names of the classes that the annotations of parameters lead to."""
        search = ClassSearch()
        named = [kind for each in functions for kind in search.in_annotations(each, "return")]
        return self.in_values_of(named)

    def in_values_of(self, kinds: Iterable[type]) -> set[str]:
        """Return what ``reached_from`` returns, and also the classes behind aliases."""
        search = ClassSearch()

        def in_fields(kind: type) -> list[type]:
            return [*search.in_hints(_annotations(kind), kind), *_classes_in_fields(kind, search)]

        return self._reached(self.by_name(), kinds, in_fields)

    def reached_from(self, kinds: Iterable[type]) -> set[str]:
        """Return the names of some classes, of their subclasses and of those in their fields.

        It follows no alias, because the hashes of a program's code depend on the result.
        """
        return self._reached(
            self.before_last_round(),
            kinds,
            lambda kind: _classes_in(_annotations(kind), inspect.isclass),
        )

    def _reached(
        self,
        classes: dict[str, type],
        kinds: Iterable[type],
        in_fields: Callable[[type], Iterable[type]],
    ) -> set[str]:
        known = set(classes.values())
        pending = list(kinds)
        found: set[type] = set()
        for base in pending:  # grows with the classes of fields
            if base in _HARMLESS_BASES:  # such as ``int``, which stands for no ``IntEnum``
                continue
            for kind in known - found:
                if base in kind.__mro__:
                    found.add(kind)
                    pending += in_fields(kind)
        return {name for name, kind in classes.items() if kind in found}

    def find(self, name: str) -> type:
        """Return a class by its name.

        Raises:
            TypeError: the machine does not know such a class.
        """
        kind = self._classes.get(name) or self._ordinary.get(name) or _BUILT_IN.get(name)
        if (kind := kind or self.short_names.get(name) or self._search(name)) is None:
            raise self.unknown_class(name)
        return kind

    def _search(self, name: str) -> type | None:
        """Search a class, unless that has failed and nothing was defined or imported since.

        A search takes milliseconds, and a state can have a million values of a removed class.

        From Python 3.14 on, a method such as ``list`` can hide the annotations through which the
        first round finds ``Order.Status``. Earlier versions have stored that class as ``Status``.
        """
        sizes = self._namespace_sizes()
        if self._missing.get(name) == sizes:
            return None
        classes = self.by_name()
        if (kind := classes.get(name)) is None:
            other = self._collect(_uncovered_annotations).get(name)
            is_dropped = name in getattr(self.machine, "__dropped__", ())
            if other is not None and other in classes.values() and not is_dropped:
                return self.short_names.setdefault(name, other)
            if len(self._missing) >= _MISSING_MAX:  # a caller can send any name
                self._missing.clear()
            self._missing[name] = sizes
        return kind

    def _namespace_sizes(self) -> list[int]:
        bases = own_bases(self.machine)
        owners = [*bases, *(sys.modules.get(base.__module__) for base in bases)]
        return [len(sys.modules), *(len(getattr(owner, "__dict__", ())) for owner in owners)]

    def unknown_class(self, name: str) -> TypeError:
        """Return the error for a class that the machine does not know."""
        return TypeError(
            f"{self.machine.__name__} does not know the class {name}: define or import it in "
            f"the machine's module. If it was renamed, add `{name} = NewName` there"
        )

    def name_of(self, kind: type) -> str:
        """Return the name of a class; raise ``TypeError`` unless ``find`` returns that class."""
        if self._classes.get(kind.__name__) is kind:
            return kind.__name__
        if origin := generic_origin(kind):
            name = self.name_of(origin)
            return kind.__name__ if self._classes.get(kind.__name__) is kind else name
        if self._ordinary.get(name := _full_name(kind)) is not kind:
            self.by_name()
        if self._classes.get(kind.__name__) is not kind and self._ordinary.get(name) is kind:
            return name
        if self.find(kind.__name__) is not kind:
            raise TypeError(
                f"{self.machine.__name__} knows another class named {kind.__name__}: "
                "rename one of them"
            )
        return kind.__name__

    def is_known_in(self, release: Release, kind: type) -> bool:
        """Return whether members of a release know one of the machine's classes."""
        if self.indirect.get(kind, release) > release:
            self.by_name()  # an earlier round may find it by now, as it would in that release
        return self.indirect.get(kind, release) <= release

    def is_hidden_object(self, kind: type) -> bool:
        """Return whether a class has no form at all before the release that knows it."""
        since = self.indirect.get(kind, CLASSES_OF_MODULES.since)
        return since >= HIDDEN_CLASSES.since and standard_form(kind) is None

    def is_ordinary(self, kind: type) -> bool:
        """Return whether a member needs level 3 for a name that ``name_of`` has returned."""
        kind = generic_origin(kind) or kind
        return self._classes.get(kind.__name__) is not kind

    def form_of(self, kind: type) -> Form | None:
        """Return the form of an ordinary class or exception, if the machine declares it."""
        if kind not in self._forms:
            form = None
            if _BUILT_IN.get(kind.__name__) is kind or self._is_declarable(kind):
                with contextlib.suppress(TypeError):
                    form = object_form(kind, self.name_of(kind))
            self._forms[kind] = form  # only now, because other threads read it
        return self._forms[kind]

    def _is_declarable(self, kind: Any) -> bool:
        """Return whether naming a class suffices. Creating one of a library may do anything."""
        if not issubclass(type(kind), type) or hasattr(kind, "__del__"):
            return False
        if is_value_class(kind) or is_struct(kind) or issubclass(kind, Exception):
            return True
        packages = {_package(base) for base in own_bases(self.machine)}
        return _package(kind) in packages and all(
            _package(base) in packages
            or base in _HARMLESS_BASES
            or base.__module__ == "collections.abc"
            for base in kind.__mro__
        )

    def _declared(
        self, is_wanted: Callable[[Any], bool], taken: Container[str]
    ) -> tuple[dict[str, type], list[Any]]:
        """Return the classes in the machine's namespaces, and all that may name further ones."""
        classes: dict[str, type] = {}
        annotated: list[Any] = []
        for base in own_bases(self.machine):
            module = variables_of(sys.modules.get(base.__module__))
            for name, value in {**module, **vars(base)}.items():
                if name not in taken and is_wanted(value):
                    annotated.append(classes.setdefault(name, value))
            annotated += [base, *filter(inspect.isfunction, vars(base).copy().values())]
        return classes, annotated

    def _collect_ordinary(self) -> dict[str, type]:
        classes, found = self._declared(self._is_declarable, self._classes)
        pending = [*self._classes.values(), *found]
        for outer in pending:  # grows with the classes that are found
            for kind in self._named_by(outer):
                if (name := _full_name(kind)) not in classes and name not in self._classes:
                    classes[name] = kind
                    pending.append(kind)
        return classes

    def _named_by(self, outer: Any) -> Iterator[type]:
        """Yield a class, the classes inside it and those in its annotations."""
        # Another thread can add to a class at any time: even copying an instance does that.
        members = vars(outer).copy().values() if inspect.isclass(outer) else ()
        inner = [member for member in members if issubclass(type(member), type)]
        return _classes_in([outer, *inner, *_annotations(outer)], self._is_declarable)

    def _modules(self, of_class: Callable[[type], list[ModuleType]]) -> list[ModuleType]:
        return [module for base in own_bases(self.machine) for module in of_class(base)]

    def _collect_shipped(
        self, searched: list[ModuleType], known: dict[str, type]
    ) -> dict[str, type]:
        """Repeat the two rounds before this one, with the modules that a checkout would offer."""
        if (modules := self._modules(shipped_modules)) == searched:
            return {}
        found = self._collect_from_modules(modules, known)
        return found | self._collect_hidden(known | found)

    def _collect_from_modules(
        self, modules: list[ModuleType], known: dict[str, type]
    ) -> dict[str, type]:
        """Return the records and enumerations of imported modules whose names are unambiguous."""
        pending = [
            value
            for module in modules
            for value in variables_of(module).values()
            if issubclass(type(value), type) and (is_value_class(value) or is_struct(value))
        ]
        found: dict[type, str] = {}
        for outer in pending:  # grows with the classes that are found
            for kind in self._named_by(outer):
                if kind not in found and kind not in known.values() and not generic_origin(kind):
                    found[kind] = _full_name(kind)
                    pending.append(kind)
        return self._with_free_names(found, known)

    def _collect_hidden(self, known: dict[str, type]) -> dict[str, type]:
        """Return the classes that only ``ClassSearch`` finds, as those behind an alias."""
        search = ClassSearch()
        pending: list[type] = []
        for base in _searched_bases(self.machine):
            module = variables_of(sys.modules.get(base.__module__))
            pending += search.in_hints(filter(is_type_form, module.values()), base)
            for annotated in base, *filter(inspect.isfunction, vars(base).copy().values()):
                pending += search.in_annotations(annotated)
        visited = set(known.values())
        for kind in known.values():
            pending += _classes_in_fields(kind, search)
        found: dict[type, str] = {}
        for kind in pending:  # grows with the classes that are found
            if kind in visited or kind in registry.BY_TYPE or not self._is_declarable(kind):
                continue
            visited.add(kind)
            pending += [*self._named_by(kind), *_classes_in_fields(kind, search)]
            if not generic_origin(kind):
                found[kind] = _full_name(kind)
        return self._with_free_names(found, known)

    def _with_free_names(self, found: dict[type, str], known: Iterable[str]) -> dict[str, type]:
        dropped = getattr(self.machine, "__dropped__", ())
        counts = Counter([*found.values(), *known, *_BUILT_IN, *dropped])
        return {name: kind for kind, name in found.items() if counts[name] == 1}

    def _collect(self, annotations_of: Callable[[Any], list[Any]]) -> dict[str, type]:
        classes, pending = self._declared(is_value_class, ())
        for annotated in pending:  # grows with the classes that are found
            for kind in _classes_in([annotated, *annotations_of(annotated)], is_value_class):
                if kind.__name__ not in classes:
                    classes[kind.__name__] = kind
                    pending.append(kind)
        return classes


def _package(kind: type) -> str:
    return kind.__module__.partition(".")[0]


def _full_name(kind: type) -> str:
    return kind.__qualname__.rpartition("<locals>.")[2]


def _annotations(annotated: Any) -> list[Any]:
    if is_value_class(annotated) and is_model(annotated):
        fields = annotated.model_fields.values()
        return [generic_origin(annotated), *(field.annotation for field in fields)]
    return list(complete_hints_of(annotated).values())


def _uncovered_annotations(annotated: Any) -> list[Any]:
    owners = own_bases(annotated) if inspect.isclass(annotated) else [annotated]
    uncovered = (hint for each in owners for hint in uncovered_hints_of(each).values())
    return [*_annotations(annotated), *uncovered]


def _searched_bases(kind: type) -> list[type]:
    return [base for base in own_bases(kind) if not has_stable_commands(base.__module__)]


def _classes_in_fields(kind: type, search: ClassSearch) -> Iterator[type]:
    if is_model(kind):
        yield from search.in_hints(_annotations(kind), kind)
    else:
        for base in _searched_bases(kind):
            yield from search.in_annotations(base)


def _classes_in(annotations: list[Any], is_wanted: Callable[[Any], bool]) -> Iterator[type]:
    for annotation in annotations:
        kind = typing.get_origin(annotation) or annotation
        if is_wanted(kind):
            yield kind
        yield from _classes_in(list(typing.get_args(annotation)), is_wanted)
