"""The label of a program: the class argument ``label``, or by default a hash of its source.

The default covers the modules that define the machines, the program's modules whose code commands
use, and those that define the classes in commands' arguments. It follows no other import, because a
module with the settings of one host would give each member another label.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Iterable, Sequence
from types import ModuleType
from typing import Any, Final

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.errors import ConfigError
from consensus.machines.adapter import Adapter
from consensus.machines.fixes import overriding_label
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import is_shipped_code
from consensus.machines.source.distributions import distribution_of
from consensus.machines.source.sources import modules_label, require_sources
from consensus.machines.source.whole_code import used_modules

LABEL_CHARACTERS_MAX: Final = 100


def check_label(label: object) -> None:
    """Raise ``ConfigError`` unless a value can be the label of a program."""
    is_text = isinstance(label, str) and label.isprintable() and label == label.strip()
    if not is_text or len(str(label)) > LABEL_CHARACTERS_MAX:
        raise ConfigError(
            f"a label is printable text of at most {LABEL_CHARACTERS_MAX} characters without "
            f"spaces at its ends, such as 'v2', not {label!r:.120}"
        )


def label_of(adapters: Iterable[Adapter]) -> str:
    """Return the label of the program with these machines; see ``label_of_classes``."""
    return label_of_classes(_classes(adapters))


def label_of_classes(kinds: Sequence[Any]) -> str:
    """Return the label of the program with these classes of machines; "" if it has none.

    Raises:
        ConfigError: the machines declare different labels, a label lacks its source, or a program
            with ``auto_switch=True`` has no label.
    """
    declared = [kind._raftyard_options for kind in kinds]
    labels = {options.label for options in declared if options.label}
    for label in labels:
        require_sources(label)
    if len(labels) > 1:
        raise ConfigError(
            f"the machines have the labels {', '.join(map(repr, sorted(labels)))}, but a program "
            "has one label. Declare it in one machine, or use the same constant in each"
        )
    if (label := overriding_label()) is not None:
        return label
    label = next(iter(labels), "") or _default_label(kinds)
    if not label and any(options.auto_switch for options in declared):
        raise ConfigError(
            "auto_switch=True needs a label, because only a new label begins a switch. Pass a "
            "build ID as the class argument label"
        )
    return label


def default_label_of(adapters: Iterable[Adapter]) -> str:
    """Return the hash of the program's source, or "" if the program does not use it as its label.

    It does not if it declares a label, has no source, or has only built-in and plain machines.
    """
    return _default_label(_classes(adapters))


def lacks_source(adapters: Iterable[Adapter]) -> list[str]:
    """Return the modules of the machines if the program would use the default label, but cannot."""
    kinds = _classes(adapters)
    return [] if _default_label(kinds) else sorted(_home_modules(kinds))


def _classes(adapters: Iterable[Adapter]) -> list[Any]:
    return [type(adapter.machine) for adapter in adapters]


def _default_label(kinds: Sequence[Any]) -> str:
    homes = _home_modules(kinds)
    return _hash(homes, _own_tables(kinds)) if homes else ""


def _home_modules(kinds: Sequence[Any]) -> frozenset[str]:
    """Return the modules that define the program's own machines; none if it declares a label."""
    if overriding_label() is not None or _declares(kinds, "label"):
        return frozenset()
    return frozenset(name for table in _own_tables(kinds) for name in _homes(table))


def _declares(kinds: Sequence[Any], argument: str) -> bool:
    return any(argument in getattr(kind, "_raftyard_declared", ()) for kind in kinds)


def _own_tables(kinds: Sequence[Any]) -> tuple[MethodTable, ...]:
    tables = (getattr(kind, "_raftyard_methods", None) for kind in kinds)
    return tuple(table for table in tables if table is not None and _homes(table))


def _homes(table: MethodTable) -> set[str]:
    """A mixin from the standard library, such as ``Generic``, depends on the version of Python."""
    return {
        name
        for name in {base.__module__ for base in own_bases(table.machine)}
        if not (has_stable_commands(name) or package_of(name) in sys.stdlib_module_names)
    }


@functools.lru_cache(maxsize=256)
def _hash(home_names: frozenset[str], tables: tuple[MethodTable, ...]) -> str:
    """The result is cached, because an installer may replace the files of a running program."""
    homes = {sys.modules.get(name) or ModuleType(name) for name in home_names}
    used: set[ModuleType] = set()
    for table in tables:
        used |= used_modules(table, may_import=False) | _argument_modules(table)
    return modules_label(homes | {module for module in used if modules_label([module])})


def _argument_modules(table: MethodTable) -> set[ModuleType]:
    """A command can store such an argument without ever naming its class."""
    classes = table.codec.classes
    names = classes.in_arguments_of(it.function for it in table if it.mark.kind == "command")
    known = classes.by_name() if names else {}
    modules = filter(None, (sys.modules.get(known[name].__module__) for name in names))
    return {
        module
        for module in modules
        if is_shipped_code(vars(module), table.machine) and not has_stable_commands(module.__name__)
    }


def has_auto_switch(adapters: Iterable[Adapter], *, is_fix: bool = False) -> bool:
    """Return whether a rolling restart deploys the program with these machines.

    Without ``auto_switch=``, that holds for the default label. It also holds if ``is_fix`` says
    that the program only repeats a label that the group has deployed in this way.
    """
    kinds = _classes(adapters)
    if _declares(kinds, "auto_switch"):
        return any(kind._raftyard_options.auto_switch for kind in kinds)
    return is_fix or bool(_default_label(kinds))


def release_name_of(adapters: Iterable[Adapter]) -> str:
    """Return the distribution and version of the machine that provides the label, or ""."""
    kinds = _classes(adapters)
    homes = _home_modules(kinds)
    providers = (it for it in kinds if it._raftyard_options.label or it.__module__ in homes)
    return next((distribution_of(kind.__module__) for kind in providers), "")
