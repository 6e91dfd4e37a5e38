"""Selects the hashes that are equal on all correct members, and may therefore stop a member.

Everything else is only reported; see ``reports.differences``. When in doubt, these functions leave
a hash out, because a missed difference is still reported, while a false alarm stops a group.
"""

from __future__ import annotations

from collections.abc import Iterator

from consensus.codec.kinds.modules import has_stable_commands
from consensus.group.descriptions.programs import Program
from consensus.group.reports.table import MemberReport, StateHashes
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.source.code import functions_of, names_in, own_functions
from consensus.machines.state.attributes import with_stored_names

Fingerprint = frozenset[tuple[str, str]]
"""The name and the hash of each selected part of a state."""


class DecisiveParts:
    """The parts of one program's state on which the effects of commands depend.

    A plain machine has none, and neither has a class that writes its own snapshots without hashing
    its own state, because equal states may have different bytes there. An attribute that no command
    uses may be a host name from ``__init__``, or a cache that queries fill.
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
            elif adapter.stores_attributes:
                used = dict.fromkeys(_used_attributes(adapter))
                self._attributes[name] = {*used, *with_stored_names(type(adapter.machine), used)}
            elif not own.snapshot or _has_comparable_rows(adapter):
                self._attributes[name] = None

    def fingerprint(self, hashes: StateHashes) -> Fingerprint | None:
        """Return the selected hashes; None if the member has failed to hash one of the machines."""
        if not hashes.keys() >= self._attributes.keys():
            return None
        return frozenset(
            (f"{machine}{part and '.'}{part}", digest)
            for machine, attributes in self._attributes.items()
            for part, digest in hashes[machine].items()
            # The part of a class attribute has a prefix.
            if attributes is None or part.rpartition(".")[2] in attributes
        )


def _has_comparable_rows(adapter: MethodAdapter) -> bool:
    """Return whether this is a built-in machine, whose snapshot is the same on all members.

    Its only hash also covers the attributes that a subclass adds, so commands must use all of them.
    """
    subclasses = [
        it for it in type(adapter.machine).__mro__ if not has_stable_commands(it.__module__)
    ]
    added = {
        name
        for kind in subclasses
        for constructor in functions_of(vars(kind).get("__init__"))
        for operation, name, _ in names_in(constructor.__code__)
        if operation == "STORE_ATTR"
    }
    return adapter.owners["snapshot"] not in subclasses and added <= {*_used_attributes(adapter)}


def _used_attributes(adapter: MethodAdapter) -> Iterator[str]:
    """Yield the attributes that commands, and the functions that they name, use on the machine.

    This reads bytecode, so it needs no source. ``order.name`` in a method does not count as a use
    of ``self.name``. A function outside the class may receive the machine as any of its arguments.
    """
    kind = type(adapter.machine)
    commands = [method.name for method in adapter.table if method.mark.kind == "command"]
    for function in own_functions(kind, commands) if commands else ():
        code = function.__code__
        arguments = code.co_varnames[: code.co_argcount]
        is_method = any(function.__name__ in vars(base) for base in kind.__mro__)
        machines = arguments[:1] if is_method else arguments
        for operation, name, (_, owner) in names_in(code):
            if operation.endswith("_ATTR") and owner in machines:
                yield name


def has_same_program(one: MemberReport, other: MemberReport) -> bool:
    """Return whether two members must compute equal hashes from one log.

    A program's description includes its record classes, the release of Raftyard, and the libraries
    and settings of its on-disk machines. Its initial values are ignored here, because an attribute
    that no command uses may have another one on each host.
    """
    if one.get("label") != other.get("label"):
        return False
    return _without_initial_values(one["program"]) == _without_initial_values(other["program"])


def _without_initial_values(program: Program) -> dict[str, object]:
    return {name: {**machine, "initial": None} for name, machine in program.items()}
