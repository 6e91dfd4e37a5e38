"""Selects the hashes that are equal on all correct members, and may therefore stop a member.

Everything else is only reported; see ``reports.differences``. When in doubt, these functions leave
a hash out, because a missed difference is still reported, while a false alarm stops a group.
"""

from __future__ import annotations

from collections.abc import Iterator

from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.kinds.records import with_stored_names
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.rules.search import STATE_METHODS
from consensus.machines.source.code import names_in, own_functions
from consensus.services.descriptions.programs import Program
from consensus.services.reports.table import MemberReport, StateHashes

Fingerprint = frozenset[tuple[str, str]]
"""The name and the hash of each selected part of a state."""


class DecisiveParts:
    """The parts of one program's state that are the work of its commands.

    A plain machine has none. Neither has a class that stores or loads its own state without hashing
    it, because equal states may look different there: ``list(self.tags)`` has another order in each
    process. An attribute that no command changes may be a host name from ``__init__``, and one in
    ``__not_state__`` is a cache that queries fill. If either changes the effect of a command, the
    difference shows in another attribute.

    Create it after ``describe_program``, which notes the initial values of the attributes.
    """

    def __init__(self, router: Router) -> None:
        self._attributes: dict[str, set[str] | None] = {}
        """The selected attributes of each machine; None selects all of its hashes."""
        for name, adapter in router.with_methods.items():
            own = adapter.own
            if not adapter.takes_only_calls:
                continue
            if own.state_hash or own.hash_steps:
                self._attributes[name] = None
            elif not _has_own_storage(adapter):
                changed = _changed_attributes(adapter)
                if adapter.stores_attributes:
                    self._attributes[name] = changed
                elif changed.issuperset(adapter.initial_values or ()):
                    # A built-in machine has one hash, with all attributes that a subclass adds.
                    self._attributes[name] = None

    def fingerprint(self, hashes: StateHashes) -> Fingerprint | None:
        """Return the selected hashes; None if the member has failed to hash one of the machines."""
        if not hashes.keys() >= self._attributes.keys():
            return None
        return frozenset(
            (f"{machine}{part and '.'}{part}", digest)
            for machine in self._attributes
            for part, digest in hashes[machine].items()
            if self.includes(machine, part)
        )

    def includes(self, machine: str, part: str) -> bool:
        """Return whether a hash is selected. The part of a class attribute has a prefix."""
        attributes = self._attributes.get(machine, set())
        return attributes is None or part.rpartition(".")[2] in attributes


def _has_own_storage(adapter: MethodAdapter) -> bool:
    """Return whether the program stores or loads the state. Built-in machines write equal bytes."""
    owners = [adapter.owners[name] for name in STATE_METHODS if getattr(adapter.own, name)]
    return not all(has_stable_commands(owner.__module__) for owner in owners)


def _changed_attributes(adapter: MethodAdapter) -> set[str]:
    """Return the stored names of the attributes that commands may change, except for caches.

    A command can change a list by merely loading the attribute, but must assign a number or a date.
    The bytecode of ``self.count += 1`` shows the owner only for the load, so any assignment counts.
    """
    kind = type(adapter.machine)
    uses = [*_attribute_uses(adapter)]
    assigned = {name for operation, name, _ in uses if operation != "LOAD_ATTR"}
    return {
        stored
        for _, name, is_of_machine in uses
        if is_of_machine and f"{kind.__name__}.{name}" not in adapter.table.not_state
        for stored in with_stored_names(kind, {name: None})
        if name in assigned or stored not in adapter.immutable_attributes
    }


def _attribute_uses(adapter: MethodAdapter) -> Iterator[tuple[str, str, bool]]:
    """Yield the operations on attributes in commands, and in the functions that they name.

    Each has the attribute's name, and whether its owner may be the machine: ``order.name`` in a
    method is no use of ``self.name``, but a function outside the class may receive the machine as
    any of its arguments. Queries are left out, because ``prices.get(item)`` in a command also names
    a query ``get``. This reads bytecode, so it needs no source.
    """
    kind = type(adapter.machine)
    commands = [method.name for method in adapter.table if method.mark.kind == "command"]
    queries = {method.name for method in adapter.table}.difference(commands)
    for function in own_functions(kind, commands) if commands else ():
        code = function.__code__
        arguments = code.co_varnames[: code.co_argcount]
        is_method = any(function.__name__ in vars(base) for base in kind.__mro__)
        if is_method and function.__name__ in queries:
            continue
        machines = arguments[:1] if is_method else arguments
        for operation, name, (_, owner) in names_in(code):
            if operation.endswith("_ATTR"):
                yield operation, name, owner in machines


def has_same_program(one: MemberReport, other: MemberReport) -> bool:
    """Return whether two members must compute equal hashes from one log.

    A program's description includes its record classes and the release of Raftyard, on which hashes
    depend. Its initial values are ignored here, because an attribute that no command changes may
    have another one on each host. So are the libraries and settings of on-disk machines: equal rows
    have equal hashes in all versions of SQLite, and two versions are a likely cause of other rows.
    """
    if one.get("label") != other.get("label"):
        return False
    return _without_host(one["program"]) == _without_host(other["program"])


def _without_host(program: Program) -> dict[str, object]:
    of_host = dict.fromkeys(["initial", "environment", "capabilities"])
    return {name: {**machine, **of_host} for name, machine in program.items()}
