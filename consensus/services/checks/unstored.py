"""Watches the variables that the commands of a running machine change, and no snapshot stores."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Collection, Iterator
from typing import Any

from consensus.codec.state.children import BASE_CONTAINERS
from consensus.machines.source.code import names_in, own_functions
from consensus.machines.state.attributes import attributes_in_class, changed_class_attributes
from consensus.runtime.system.installed import is_compiled
from consensus.services.checks.modules import Picture, ProgramModules
from consensus.services.checks.opaque import holds_no_data
from consensus.services.checks.outside import OutsideVariables
from consensus.services.checks.variables import Variable


class UnstoredVariables:
    """Combines two watches. The arguments are those of ``OutsideVariables``.

    The variables that commands name are compared with their first values, so no change of them
    escapes between two samples. All others are seen only ``around_command``.
    """

    def __init__(self, machine: Any, commands: Collection[str], hooks: Collection[str]) -> None:
        self._machine = machine
        self._named = OutsideVariables(machine, commands, hooks)
        functions = own_functions(type(machine), hooks) if hooks else []
        named = {name for each in functions for _, name, _ in names_in(each.__code__)}
        self._stored_by_hooks = named - vars(machine).keys()
        stores_class = "super" in named or {"dump_state", "snapshot"}.isdisjoint(hooks)
        self._stored = attributes_in_class(type(machine)) if stores_class else set()
        """A snapshot has the whole of these class attributes while they differ from the first."""
        self._modules = ProgramModules(type(machine), commands, self._stored)
        self._changed: dict[str, Variable] = {}
        """What commands have changed. A class attribute stays here while snapshots store it."""
        self._reported: set[str] = set()

    @contextlib.contextmanager
    def around_command(self) -> Iterator[None]:
        """Note the variables of the program that change inside the block."""
        picture = Picture(self._modules)
        yield
        for each in picture.changed():
            if each.label not in self._named.stored and each.name not in self._stored_by_hooks:
                self._changed[each.label] = each

    def accept_changes(self) -> None:
        """Compare with the current values from now on."""
        self._named.accept_changes()

    def newly_changed(self) -> list[Variable]:
        """Return the variables that have changed, each once."""
        found = [it for it in self._named.newly_changed() if it.place != "other" or _is_data(it)]
        for label, variable in list(self._changed.items()):
            base = next((it for it in self._modules.bases if id(it) == variable.owner_id), None)
            if base and _is_compiled_counter(base, variable) and variable.name not in self._stored:
                variable = variable._replace(place="class")
            is_stored = base and variable.name in self._stored
            if not (is_stored and variable.name in changed_class_attributes(self._machine)):
                del self._changed[label]
                found.append(variable)
        new = {each.label: each for each in reversed(found) if each.label not in self._reported}
        self._reported.update(new)
        return list(new.values())


def _is_data(variable: Variable) -> bool:
    """Return False for a library's tool that looks like a collection, such as Django's settings."""
    kind = type(variable.value())
    is_built_in = issubclass(kind, (str, bytes, *BASE_CONTAINERS))
    return is_built_in or not (issubclass(kind, Collection) and holds_no_data(kind))


def _is_compiled_counter(base: type, variable: Variable) -> bool:
    """Return whether it is a number, and so no cache, that only its compilation leaves out."""
    module = getattr(sys.modules.get(base.__module__), "__dict__", {})
    return type(variable.value()) in (int, float) and is_compiled(module)
