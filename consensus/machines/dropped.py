"""``__dropped__`` in a machine's class: the parts of the program that were removed on purpose.

It names attributes, commands and classes, and after a dot their arguments, fields and members.
"""

from __future__ import annotations


def dropped_names(machine: type) -> frozenset[str]:
    """Return the names that a machine's class declares or inherits.

    Raises:
        TypeError: the declaration is not a collection of names.
    """
    declared = getattr(machine, "__dropped__", ())
    is_collection = isinstance(declared, tuple | list | set | frozenset)
    if not is_collection or not all(isinstance(name, str) for name in declared):
        raise TypeError(f'{machine.__name__}.__dropped__ is a list of names, as ["Person.mail"] is')
    return frozenset(declared)
