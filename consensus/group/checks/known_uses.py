"""Tells the variables that commands are known to use from those whose use is only assumed.

The searches match attributes by name alone, so ``order.lines`` also leads to ``Cart.lines``. A use
is known only if the code spells out the whole way from a command to the variable, as in ``RATES``,
``prices.RATES``, ``Cart.lines`` or ``self.lines``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Mapping
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.machines.source.code import functions_of, names_in

_FUNCTIONS_MAX: Final = 150
"""Limits the time in the event loop. Uses in further functions count as assumed."""


def known_uses(
    machine: Any, commands: Iterable[str], readable: Container[FunctionType]
) -> set[tuple[int, str]]:
    """Return the ``owner_id`` and the name of each such variable in the ``readable`` functions."""
    search = _Search(machine, readable)
    for command in commands:
        search.use_attribute(machine, command)
    for _ in range(_FUNCTIONS_MAX):
        if not search.unread:
            break
        search.read(*search.unread.popleft())
    return search.found


class _Search:
    """A breadth-first search through the functions that the commands name."""

    def __init__(self, machine: Any, readable: Container[FunctionType]) -> None:
        self._machine = machine
        self._readable = readable
        self.found: set[tuple[int, str]] = set()
        self.unread: deque[tuple[FunctionType, bool]] = deque()
        """Each function, and whether its first parameter is the machine."""

    def read(self, function: FunctionType, has_self: bool) -> None:
        """Record the variables that a function names, and queue the functions among them."""
        code, value = function.__code__, None
        for operation, name, _ in names_in(code):
            if operation.endswith("_GLOBAL"):
                value = self._use(id(function.__globals__), function.__globals__, name)
            elif operation in ("LOAD_ATTR", "LOAD_METHOD"):
                value = self.use_attribute(value, name)
            else:
                value = self._machine if has_self and name in code.co_varnames[:1] else None

    def use_attribute(self, owner: Any, name: str) -> Any:
        """Record a variable of a module or a class, and return its value; None for other owners."""
        if type(owner) is ModuleType:
            return self._use(id(vars(owner)), vars(owner), name)
        is_machine = owner is self._machine
        kind = type(owner) if is_machine and name not in vars(owner) else owner
        for base in kind.__mro__ if issubclass(type(kind), type) else ():
            if name in vars(base):
                return self._use(id(base), vars(base), name, is_machine)
        return None

    def _use(
        self, owner_id: int, namespace: Mapping[str, Any], name: str, is_method: bool = False
    ) -> Any:
        value = namespace.get(name)
        if (owner_id, name) not in self.found:
            self.found.add((owner_id, name))
            has_self = is_method and type(value) is not staticmethod
            functions = functions_of(value)[:1]  # of a property, only the getter
            self.unread.extend((each, has_self) for each in functions if each in self._readable)
        return value
