"""``__dropped__`` in a machine's class: the parts of the program that were removed on purpose.

It names attributes, commands and classes, and after a dot their arguments, fields and members.
"""

from __future__ import annotations


def dropped_names(machine: type) -> frozenset[str]:
    """Return the names that a machine's class and its bases declare.

    Raises:
        TypeError: a declaration is not a collection of names.
    """
    names: set[str] = set()
    for base in machine.__mro__:
        declared = vars(base).get("__dropped__", ())
        declared = [declared] if isinstance(declared, str) else declared
        is_collection = isinstance(declared, tuple | list | set | frozenset)
        if not is_collection or not all(isinstance(name, str) for name in declared):
            raise TypeError(f'{base.__name__}.__dropped__ lists names, as in ("Person.mail",)')
        names.update(declared)
    return frozenset(names)
