"""The names under which timers, events, consumers and records of calls know a machine.

A program's only machine is stored under the oldest name of its class. When the machine gets a name
in a set, everything that is stored under the former name belongs to the new name.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from consensus.machines.router import Router


def current_name(router: Router, stored: str) -> str:
    """Return the name of a machine that may have been the only one; "" if it is skipped."""
    if stored in router.adapters:
        return stored
    if stored == router.former_name:
        return router.default()
    names = (name for name, each in router.adapters.items() if each.default_name == stored)
    return "" if stored in router.skipped else next(names, "")


def former_name(router: Router, name: str) -> str:
    """Return the name that a machine had as the only one; ``name`` if it cannot have been that."""
    former = router.adapters[name].default_name if name in router.adapters else name
    return former if current_name(router, former) == name else name


def logged_name(router: Router, programs: Iterable[Container[str]], name: str) -> str:
    """Return the name for a new entry: the former one while a member's program lacks the new."""
    is_known = all(name in program for program in programs)
    return name if is_known or name != router.unnamed else former_name(router, name)
