"""Tells the variables that commands are known to use from those whose use is only assumed.

The searches match attributes by name alone, so ``order.lines`` also leads to ``Cart.lines``. A use
is known only if the code spells out the whole way from a command to the variable, as in ``RATES``,
``prices.RATES``, ``Cart.lines`` or ``self.lines``.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from itertools import islice
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.machines.source.code import functions_of, names_in

_FUNCTIONS_MAX: Final = 150
"""Limits the time in the event loop. Uses in further functions count as assumed."""


def known_uses(
    machine: Any, commands: Iterable[str], readable: Container[FunctionType]
) -> set[tuple[int, str]]:
    """Return the ``owner_id`` and the name of each such variable in the ``readable`` functions."""
    found: set[tuple[int, str]] = set()
    pending: list[tuple[FunctionType, bool]] = []

    def use(owner_id: int, namespace: Mapping[str, Any], name: str, is_method: bool = False) -> Any:
        value = namespace.get(name)
        if (owner_id, name) not in found:
            found.add((owner_id, name))
            has_self = is_method and type(value) is not staticmethod
            # Of a property, take only the getter.
            pending.extend((it, has_self) for it in functions_of(value)[:1] if it in readable)
        return value

    def use_attribute(owner: Any, name: str) -> Any:
        if type(owner) is ModuleType:
            return use(id(vars(owner)), vars(owner), name)
        kind = type(machine) if owner is machine and name not in vars(machine) else owner
        for base in kind.__mro__ if issubclass(type(kind), type) else ():
            if name in vars(base):
                return use(id(base), vars(base), name, owner is machine)
        return None

    for command in commands:
        use_attribute(machine, command)
    for function, has_self in islice(pending, _FUNCTIONS_MAX):  # grows with the named functions
        code, value = function.__code__, None
        for operation, name, _ in names_in(code):
            if operation.endswith("_GLOBAL"):
                value = use(id(function.__globals__), function.__globals__, name)
            elif operation in ("LOAD_ATTR", "LOAD_METHOD"):
                value = use_attribute(value, name)
            else:
                value = machine if has_self and name in code.co_varnames[:1] else None
    return found
