"""Loads the machine and the engine that a command line names as ``module:name``."""

from __future__ import annotations

import importlib
import inspect
import os
import sys
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from consensus.engine import Engine
from consensus.errors import ConfigError
from consensus.machines.adapter import adapter_of
from consensus.machines.machine_set import MachineSet
from consensus.machines.state.machine_record import MachineRecord
from consensus.runtime.annotations import signature_of
from consensus.settings import EngineFactory
from consensus.statemachine import StateMachine
from consensus.storage.durable import make_directory


def load_machine(name: str, directory: Path) -> StateMachine:
    """Return the machine that ``name`` refers to.

    Args:
        name: "module:Machine"; modules in the current directory are found, too. A class or function
            is called, with ``directory`` if it has a parameter of that name.
        directory: where a durable machine can keep its state.

    Raises:
        ConfigError: it cannot be imported or created, or is not a state machine.
    """
    found = _find(name, "module:Machine, as in examples.counter:Counter", StateMachine, "machine")
    if isinstance(found, StateMachine):
        return found
    if not callable(found):
        raise ConfigError(f"{name} is neither a state machine nor a function that makes one")
    try:
        if "directory" in signature_of(found).parameters:
            make_directory(directory)
            machine = found(directory=directory)
        else:
            machine = found()
    except TypeError as error:
        raise ConfigError(
            f"{name} cannot be made: {error}. It is called without arguments, or with `directory`"
        ) from None
    if not isinstance(machine, StateMachine):
        raise ConfigError(f"{name} makes a {type(machine).__name__}, which is not a StateMachine")
    return machine


def load_machines(names: Sequence[str], directory: Path) -> StateMachine:
    """Return the machine of one "module:Machine", or a set of "[name=]module:Machine"."""
    if len(names) == 1 and "=" not in names[0]:
        return load_machine(names[0], directory)
    machines = MachineSet()
    for number, argument in enumerate(names):
        name, _, path = argument.rpartition("=")
        machine = load_machine(path, directory / str(number))
        machines.add(name or adapter_of(machine).default_name, machine)
    return machines


def load_stored_machines(
    names: Sequence[str], directory: Path, record: MachineRecord, skipped: Collection[str]
) -> StateMachine:
    """Like ``load_machines``, with the names and further machines that a data directory records.

    A program that calls ``Replica.replicate`` has no ``MachineSet`` that a command line could name.
    The record has only the names of the classes, so these are looked up in the modules of
    ``names``, and among the built-in machines.
    """
    stored = {name: classes[-1] for name, classes in record.commands.items() if name not in skipped}
    if not record.is_set or len(stored) < 2:
        return load_machines(names, directory)
    machines, modules = MachineSet(), []
    for number, argument in enumerate(sorted(names, key=lambda each: "=" not in each)):
        name, _, path = argument.rpartition("=")
        machine = load_machine(path, directory / str(number))
        if isinstance(machine, MachineSet):
            return machine
        adapter = adapter_of(machine)
        free = (
            each for each in record.names_of(adapter.identity()) if each not in machines.machines
        )
        machines.add(name or next(free, adapter.default_name), machine)
        modules.append(path.partition(":")[0])
    for name, kind in stored.items():
        if name not in machines.machines:
            machines.add(name, load_machine(_path_of(name, kind, modules), directory / name))
    return machines


def _path_of(name: str, kind: str, modules: Sequence[str]) -> str:
    for module in (*modules, "statemachines"):
        if hasattr(importlib.import_module(module), kind):
            return f"{module}:{kind}"
    raise ConfigError(
        f"the group also has the machine {name!r}, whose class {kind} is not in {modules[0]}. Add "
        f"--machine {name}=MODULE:{kind}, or --skip-call {name} if the program no longer has it"
    )


def load_engine_factory(name: str) -> EngineFactory:
    """Return the class or function that "module:name" refers to; raise ``ConfigError``."""
    found: EngineFactory = _find(name, "native, pysyncobj, local or module:name", Engine, "engine")
    try:
        signature_of(found).bind(None)
    except (TypeError, ValueError) as error:
        raise ConfigError(f"{name} must create an engine from MemberSettings: {error}") from None
    return found


def _find(name: str, form: str, kind: type, noun: str) -> Any:
    """Import "module:name". The other arguments describe what is expected, for errors."""
    module_name, colon, path = name.partition(":")
    if not colon or not module_name or not path:
        raise ConfigError(f"{name!r} is not {form}")
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())
    try:
        found: Any = importlib.import_module(module_name)
    except Exception as error:
        if hint := _missing_module_hint(error, module_name):
            raise ConfigError(f"cannot import {module_name!r}: {error}. {hint}") from None
        raise ConfigError(
            f"importing {module_name!r} failed: {type(error).__name__}: {error}. "
            f"Run `python -c 'import {module_name}'` to see where"
        ) from None
    for part in path.split("."):
        if not hasattr(found, part):
            names = ", ".join(_classes(sys.modules[module_name], kind))
            has = f"it has the {noun}s {names}" if names else f"it has no {noun}"
            raise ConfigError(f"{module_name!r} has no {path!r}; {has}")
        found = getattr(found, part)
    return found


def _missing_module_hint(error: Exception, module_name: str) -> str:
    """Return the advice if the module, or a package that it imports, is missing; otherwise ""."""
    missing = error.name if isinstance(error, ModuleNotFoundError) else None
    if missing and f"{module_name}.".startswith(f"{missing}."):
        return f"Check the spelling, and that it is installed or located in {os.getcwd()}"
    if not missing or "." in missing:
        return ""
    return (
        f"This command runs in the Python environment {sys.prefix}. Install {missing} there, or "
        "install Raftyard in the environment of your program"
    )


def _classes(module: Any, kind: type) -> list[str]:
    return [
        name
        for name, found in vars(module).copy().items()
        if inspect.isclass(found) and issubclass(found, kind) and not inspect.isabstract(found)
    ]


def cluster_token(name: str, machine: StateMachine) -> str:
    """Return the default ``--initial-cluster-token``: the part of ``name`` after the colon.

    For a renamed class it is the oldest name, so that members of all releases have the same token.
    """
    path = name.partition(":")[2]
    adapter = adapter_of(machine)
    return path if adapter.is_durable or adapter.identity().name != path else adapter.default_name
