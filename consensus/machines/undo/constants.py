"""Finds the values that belong to a program's code, although the state may refer to them."""

from __future__ import annotations

import sys
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.codec.kinds.classes import own_bases
from consensus.machines.source.code import is_shipped_code
from consensus.machines.state.attributes import changed_class_attributes
from consensus.machines.undo.savepoint import Savepoint

_OF_PYTHON: Final = frozenset({"__builtins__", "__loader__", "__spec__"})


def constants_of(machine: Any) -> set[int]:
    """Return the ``id`` of each object in the program's modules, classes and default arguments."""
    kind = type(machine)
    stored = {id(getattr(kind, name)) for name in changed_class_attributes(machine)}
    pending: list[Any] = own_bases(kind)
    seen: dict[int, Any] = {}
    for value in pending:  # grows with what modules, classes and functions refer to
        if id(value) in seen or id(value) in stored:
            continue
        seen[id(value)] = value
        if type(value) in (staticmethod, classmethod):
            pending.append(value.__func__)
        elif type(value) in (ModuleType, FunctionType) or issubclass(type(value), type):
            home = value if type(value) is ModuleType else sys.modules.get(value.__module__)
            if home and is_shipped_code(vars(home), kind):
                members = vars(value).copy().items()
                pending += [home, *(it for name, it in members if name not in _OF_PYTHON)]
                if type(value) is FunctionType:
                    pending += [value.__defaults__, value.__kwdefaults__]
    found = Savepoint(machine)
    found.saved = {id(machine): machine}  # without the stored class attributes
    found.save(seen.values())
    return set(found.saved)
