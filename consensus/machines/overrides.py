"""Finds the methods of the interface that a machine's class implements itself.

Commands, queries and attributes may have the names of these methods, so a name alone makes no
override.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from consensus.runtime.annotations import signature_of
from consensus.statemachine import (
    Hashes,
    StateSnapshot,
    Step,
    Steps,
)
from consensus.types import Entry, Position

MARK: Final = "_raftyard_method"
"""Attribute of a decorated method that holds its ``MethodMark``."""

_INTERFACE_MODULES: Final = (
    "consensus.statemachine",
    "consensus.machines.method_machine",
    "consensus.machines.durable_machine",
)


class Overrides(NamedTuple):
    """The methods of the interface that a machine's class implements itself; the rest are None."""

    open_storage: Callable[[Path], None] | None = None
    prepare_command: Callable[[bytes], bytes] | None = None
    apply: Callable[[Entry], Any] | None = None
    apply_batch: Callable[[Sequence[Entry]], list[Any]] | None = None
    apply_steps: Callable[[Sequence[Entry]], Steps[list[Any]]] | None = None
    query: Callable[[Any], Any] | None = None
    dump_state: Callable[[], Any] | None = None
    load_state: Callable[[Any], None] | None = None
    snapshot: Callable[[], StateSnapshot] | None = None
    restore: Callable[[bytes], None] | None = None
    restore_steps: Callable[[Iterable[bytes], Position], Iterator[Step]] | None = None
    position: Callable[[], Position] | None = None
    discard: Callable[[], None] | None = None
    state_hash: Callable[[], bytes] | None = None
    hash_steps: Callable[[], Steps[Hashes]] | None = None
    close: Callable[[], None] | None = None


def resolve_overrides(kind: Any) -> Mapping[str, type]:
    """Return the class that implements each overridden method of the interface.

    The table is built when a method machine's class is defined. It is built again for a new
    instance if a class decorator or a test has added or replaced such a method since then.
    """
    interface = _interface_methods(next(filter(_is_interface, kind.__mro__)))
    members = [each for base in kind.__mro__ for each in map(vars(base).get, interface)]
    known, owners = vars(kind).get("_raftyard_overrides", ((), {}))
    if len(known) != len(members) or not all(map(operator.is_, known, members)):
        owners = {name: owner for name in interface if (owner := _find_owner(kind, name))}
        kind._raftyard_overrides = members, owners
    return cast(Mapping[str, type], owners)


def bind_overrides(machine: Any, names: Iterable[str]) -> dict[str, Any]:
    """Return the machine's overrides among the methods ``names``."""
    owners = resolve_overrides(type(machine))
    return {name: _bind(machine, owners[name], name) for name in names if name in owners}


def is_done_by_adapter(owner: type, name: str) -> bool:
    """Return whether an override of this library only repeats what the class's adapter does."""
    return name in vars(owner).get("_raftyard_done_by_adapter", ())


def _is_interface(kind: type) -> bool:
    return kind.__module__ in _INTERFACE_MODULES


@functools.cache
def _interface_methods(interface: type) -> list[str]:
    functions = inspect.getmembers(interface, inspect.isfunction)
    return [name for name, _ in functions if not name.startswith("_")]


def _find_owner(kind: type, name: str) -> type | None:
    """Return the first class that overrides a method, unless the adapter can do without it."""
    owners = [base for base in kind.__mro__ if name in vars(base)]
    interface = next(filter(_is_interface, owners))
    found = [
        each for each in owners[: owners.index(interface)] if _overrides(each, interface, name)
    ]
    return None if all(is_done_by_adapter(each, name) for each in found) else found[0]


def _overrides(owner: type, interface: type, name: str) -> bool:
    """Commands, queries, attributes and methods with other parameters only share the name."""
    function = getattr(owner, name, None)
    if inspect.isroutine(function) and not hasattr(function, MARK):
        count = len(signature_of(getattr(interface, name)).parameters)
        is_bound = isinstance(vars(owner)[name], staticmethod | classmethod)
        with contextlib.suppress(TypeError, ValueError):
            signature_of(function).bind(*range(count - is_bound))
            return True
    return False


def _bind(machine: Any, owner: type, name: str) -> Callable[..., Any]:
    """Return an override as a function that also follows a mock in its class."""
    members, kind, found = vars(owner), type(machine), vars(owner)[name]
    return lambda *args: members.get(name, found).__get__(machine, kind)(*args)


def is_method(member: Any) -> bool:
    """Return whether a class attribute binds like a function, as a wrapped or compiled one does."""
    if not (callable(member) and hasattr(type(member), "__get__")):
        return False
    try:  # a proxy that has every attribute would seem to have the marks of decorators too
        return not hasattr(member, "_raftyard_undefined")
    except Exception:  # a lazy proxy whose target does not exist yet
        return False
