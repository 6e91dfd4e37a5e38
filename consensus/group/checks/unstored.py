"""Watches everything that the commands of a running machine can reach, and no snapshot stores."""

from __future__ import annotations

import contextlib
import functools
import itertools
import math
import random
import sys
from array import array
from collections.abc import Callable, Collection
from types import BuiltinMethodType, MappingProxyType, MethodWrapperType, SimpleNamespace
from typing import Any, Final

from consensus.codec import SCALARS
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.records import caches_of
from consensus.codec.state.children import BASE_CONTAINERS
from consensus.codec.table.mapping import Table
from consensus.group.checks.known_uses import known_uses
from consensus.group.checks.opaque import holds_no_data
from consensus.group.checks.outside import (
    OBJECTS_MAX,
    OutsideVariables,
    Sample,
    Watch,
    look_at_attributes,
    look_into,
)
from consensus.group.checks.variables import Variable, WideSearch, is_own_class, is_watched_code
from consensus.machines.source.code import names_in, own_functions
from consensus.machines.state.attributes import (
    attributes_in_class,
    changed_class_attributes,
    first_values_in_class,
)

_INSPECTED: Final = frozenset(
    {bytearray, array, itertools.count, random.Random, SimpleNamespace, Table, *SCALARS}
    | {BuiltinMethodType, MethodWrapperType}
)
"""``look_into`` sees the changes of these types, and of containers."""
_OPAQUE: Final = object()
"""The fact about an object that may change unnoticed."""
_OBJECTS_PER_CHECK: Final = 1000
"""Limits the pause of a routine check. One ``getattr`` can make a whole program reachable."""


class UnstoredVariables:
    """Combines the narrow and the wide search. Only the first gives a variable another ``place``.

    The arguments are those of ``OutsideVariables``.
    """

    def __init__(self, machine: Any, commands: Collection[str], hooks: Collection[str]) -> None:
        self._machine = machine
        self._commands = commands
        self._kind = kind = type(machine)
        self._narrow = OutsideVariables(machine, commands, hooks)
        self._way_to_look = functools.lru_cache(maxsize=1024)(self._choose_way_to_look)
        self._in_class = Watch(self._look_into)
        """The wide search's attributes of the machine's class, which every check compares."""
        self._wide = Watch(self._look_into)
        functions = own_functions(kind, hooks) if hooks else []
        named = {name for each in functions for _, name, _ in names_in(each.__code__)}
        self._stored_by_hooks = named - vars(machine).keys()
        self._stores_class = "super" in named or {"dump_state", "snapshot"}.isdisjoint(hooks)
        self._watched: set[tuple[str, int]] = set()
        self._reported: set[tuple[str, int]] = set()
        self._opaque: list[tuple[Variable, type]] = []
        self._samples: dict[int, Sample] = {}
        """Those of the running search, by the ``id`` of their first object."""
        self._module_count = len(sys.modules)
        self._search = WideSearch(machine, commands, self._objects_in)
        self._watch_new_variables()

    @property
    def has_reached_limit(self) -> bool:
        """Whether the program is too large for the wide search."""
        return self._search.has_reached_limit

    def is_known_use(self, variable: Variable) -> bool:
        """Return False if the search only assumes that commands use a variable."""
        return (variable.owner_id, variable.name) in self._known_uses

    @functools.cached_property
    def _known_uses(self) -> set[tuple[int, str]]:
        return known_uses(self._machine, self._commands, self._search.functions)

    def _watch_new_variables(self) -> None:
        found = self._not_stored(self._search.variables())
        new = [each for each in found if each.key not in self._watched]
        self._watched.update(each.key for each in new)
        bases = set(map(id, own_bases(self._kind)))
        for each in new:
            sample = self._sample_of(each.value())
            (self._in_class if each.owner_id in bases else self._wide).add_sampled(each, sample)
            objects = sample.objects if sample else []
            self._opaque += [(each, type(it)) for it, fact in objects if fact is _OPAQUE][:1]
        self._samples.clear()

    def _not_stored(self, variables: list[Variable]) -> list[Variable]:
        """Leave out what a snapshot stores. For a stored class attribute, take its first value."""
        bases = set(map(id, own_bases(self._kind))) if self._stores_class else set()
        in_class, firsts = attributes_in_class(self._kind), first_values_in_class(self._kind)
        found = []
        for each in variables:
            if each.label in self._narrow.stored or each.name in self._stored_by_hooks:
                continue
            if each.owner_id not in bases or each.name not in in_class:
                found.append(each)
            elif each.name in firsts:
                found.append(each._replace(namespace=firsts))
        return found

    def _is_stored_now(self, variable: Variable) -> bool:
        """A snapshot has the whole of a class attribute while it differs from its first value."""
        is_first_value = variable.namespace is first_values_in_class(self._kind)
        return is_first_value and variable.name in changed_class_attributes(self._machine)

    def accept_changes(self) -> None:
        """Compare with the current values from now on."""
        for watch in self._narrow, self._in_class, self._wide:
            watch.accept_changes()

    def newly_changed(self, *, is_complete: bool) -> list[Variable]:
        """Return the variables that have changed, each once.

        Unless ``is_complete``, those outside the machine's class take turns in a large program.
        """
        narrow = self._narrow.newly_changed()
        changed = [each for each in narrow if each.place != "other"]
        further = self._in_class.newly_changed(unless=self._is_stored_now)
        further += self._wide.newly_changed(budget=math.inf if is_complete else _OBJECTS_PER_CHECK)
        further += self._not_stored(self._search.new_attributes())
        if self.has_reached_limit:
            further += self._not_stored([each for each in narrow if each.key not in self._watched])
        self._reported.update(each.key for each in changed)
        changed += [each for each in further if each.key not in self._reported]
        self._reported.update(each.key for each in changed)
        if self._module_count != len(sys.modules):
            self._module_count = len(sys.modules)
            if self._search.follow_imports():
                self._watch_new_variables()
        return changed

    def newly_opaque(self) -> list[tuple[Variable, type]]:
        """Return the variables in which a change would go unnoticed, each with the type in it."""
        found, self._opaque = self._opaque, []
        return found

    def _sample_of(self, value: Any) -> Sample | None:
        if id(value) not in self._samples:
            with contextlib.suppress(Exception):  # another thread may change it
                self._samples[id(value)] = self._wide.sample(value)
        return self._samples.get(id(value))

    def _objects_in(self, value: Any) -> list[Any]:
        sample = self._sample_of(value)
        return [each for each, _ in sample.objects] if sample else [value]

    def _look_into(self, value: Any) -> tuple[Any, list[Any]]:
        kind: Any = type(value)
        return self._way_to_look(kind)(value)

    def _choose_way_to_look(self, kind: type) -> Callable[[Any], tuple[Any, list[Any]]]:
        """Extend ``look_into``, on whose facts errors and stored data depend."""
        if kind in _INSPECTED or issubclass(kind, BASE_CONTAINERS):
            return lambda value: look_into(value, self._kind)
        if kind is MappingProxyType:
            return lambda value: (len(value), list(itertools.islice(value.values(), OBJECTS_MAX)))
        if is_own_class(kind, self._kind, is_watched_code):
            return functools.partial(look_at_attributes, caches=caches_of(kind))
        if holds_no_data(kind):
            # The fact keeps the value, so that no successor gets its ``id``.
            return lambda value: ((id(value), value), [])
        if issubclass(kind, Collection) and kind.__dictoffset__:
            return functools.partial(look_at_attributes, caches=caches_of(kind))
        return lambda _: (_OPAQUE, [])
