"""The label of a program: the class argument ``label``, or by default a hash of its source.

The default covers the modules that define the machines, the program's modules whose code commands
use, and those that define the classes in commands' arguments. It follows no other import, because a
module with the settings of one host would give each member another label.
"""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Iterable
from types import ModuleType
from typing import Final

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.errors import ConfigError
from consensus.machines.adapter import Adapter
from consensus.machines.calls.signatures import MethodTable
from consensus.machines.source.code import is_shipped_code
from consensus.machines.source.distributions import distribution_of
from consensus.machines.source.sources import modules_label, require_sources
from consensus.machines.source.whole_code import used_modules, whole_code_of

LABEL_CHARACTERS_MAX: Final = 100

_overriding_label: str | None = None


def override_label(label: str) -> None:
    """Give all programs in this process a label that their host has chosen."""
    global _overriding_label
    _overriding_label = label


def how_to_deploy_fix(label: str, *, has_halted: bool = False, is_automatic: bool = False) -> str:
    """Return the advice for a program with this label that halts, or cannot save its state.

    The fix must apply that program's log, which only a program with the same label does. A switch
    would need a saved state. ``is_automatic`` says that the program has ``auto_switch``.
    """
    if not label or _overriding_label is not None:
        return "Deploy corrected code by restarting the members"
    literal = json.dumps(label, ensure_ascii=False)
    flag = "--allow-down " if has_halted else ""
    step = f"deploy it with `raftyard switch {flag}--machine`"
    if is_automatic:
        step = f"restart {'all members at once' if has_halted else 'the members'} with it"
    if has_halted:  # a rolling update would wait for its first pod, which has no majority
        step += "; on Kubernetes, then delete the pods"
    return f"Give corrected code label={literal}, and {step}"


def check_label(label: object) -> None:
    """Raise ``ConfigError`` unless a value can be the label of a program."""
    is_text = isinstance(label, str) and label.isprintable() and label == label.strip()
    if not is_text or len(str(label)) > LABEL_CHARACTERS_MAX:
        raise ConfigError(
            f"a label is printable text of at most {LABEL_CHARACTERS_MAX} characters without "
            f"spaces at its ends, such as 'v2', not {label!r:.120}"
        )


def label_of(adapters: Iterable[Adapter]) -> str:
    """Return the label of the program with these machines; "" if it has none.

    Raises:
        ConfigError: the machines declare different labels, a label lacks its source, or a program
            with ``auto_switch=True`` has no label.
    """
    adapters = list(adapters)
    declared = [type(adapter.machine)._raftyard_options for adapter in adapters]
    labels = {options.label for options in declared if options.label}
    for label in labels:
        require_sources(label)
    if len(labels) > 1:
        raise ConfigError(
            f"the machines have the labels {', '.join(map(repr, sorted(labels)))}, but a program "
            "has one label. Declare it in one machine, or use the same constant in each"
        )
    if _overriding_label is not None:
        return _overriding_label
    label = next(iter(labels), "") or default_label_of(adapters)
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
    homes = home_modules(adapters := list(adapters))
    return _hash(homes, _own_tables(adapters)) if homes else ""


def home_modules(adapters: Iterable[Adapter]) -> frozenset[str]:
    """Return the modules that define the program's own machines; none if it declares a label."""
    adapters = list(adapters)
    if _overriding_label is not None or _declares(adapters, "label"):
        return frozenset()
    return frozenset(name for table in _own_tables(adapters) for name in _homes(table))


def _declares(adapters: list[Adapter], argument: str) -> bool:
    return any(argument in getattr(type(it.machine), "_raftyard_declared", ()) for it in adapters)


def _own_tables(adapters: list[Adapter]) -> tuple[MethodTable, ...]:
    tables = (getattr(type(adapter.machine), "_raftyard_methods", None) for adapter in adapters)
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
        # The cached search finds more modules, and usually saves the second one.
        if not whole_code_of(table).modules <= homes:
            used |= used_modules(table, may_import=False)
        used |= _argument_modules(table)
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
    adapters = list(adapters)
    if _declares(adapters, "auto_switch"):
        return any(type(adapter.machine)._raftyard_options.auto_switch for adapter in adapters)
    return is_fix or bool(default_label_of(adapters))


def release_name_of(adapters: Iterable[Adapter]) -> str:
    """Return the distribution and version of the machine that provides the label, or ""."""
    adapters = list(adapters)
    kinds = [type(adapter.machine) for adapter in adapters]
    declaring = [kind.__module__ for kind in kinds if kind._raftyard_options.label]
    homes = home_modules(adapters)
    modules = declaring or [kind.__module__ for kind in kinds if kind.__module__ in homes]
    return distribution_of(modules[0]) if modules else ""
