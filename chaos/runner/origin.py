"""Records which program a run has tested, so that a repetition tests the same one or refuses."""

from __future__ import annotations

import os
import shlex
import weakref
from collections.abc import Mapping
from typing import Any, Final

import attrs

from chaos.cluster.targets import target_of
from chaos.cluster.targets.base import Target, TargetUnavailable
from chaos.cluster.targets.etcd import EtcdTarget
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.cluster.targets.machine import MachineTarget, ReplicaTarget
from chaos.cluster.targets.program import ProgramTarget
from chaos.imports import extend_import_path, import_roots, is_importable, name_of
from chaos.workloads.registry import load

_BUILT_IN: Final = (EtcdTarget, KvstoreTarget, MachineTarget, ProgramTarget, ReplicaTarget)
"""``Target.settings`` describes these completely. A subclass may start any other program."""

_loaded: Final[weakref.WeakValueDictionary[int, Target]] = weakref.WeakValueDictionary()
"""The targets that ``load_target`` has created, by id. Their attributes need no comparison."""


@attrs.frozen
class Origin:
    """The field ``origin`` of a history's header.

    Args:
        target: "module:Class" of the user's target; empty for a built-in target.
        directory: the working directory, if it may decide which program runs.
        python_path: further directories with the user's modules.
        obstacle: why no command can repeat the run; empty if one can.
    """

    target: str = ""
    directory: str = ""
    python_path: list[str] = attrs.field(factory=list)
    obstacle: str = ""

    @property
    def shell_prefix(self) -> str:
        """The text before ``chaos run`` in the command that repeats the run."""
        prefix = f"cd {shlex.quote(self.directory)} && " if self.directory else ""
        if self.python_path:
            prefix += f"PYTHONPATH={shlex.quote(os.pathsep.join(self.python_path))} "
        return prefix


def origin_of(target: Target, workload: str, model: str, *, is_scripted: bool) -> Origin:
    """Describe a run. Call it before the start, because a target may change its attributes."""
    own_target = "" if type(target) in _BUILT_IN else name_of(type(target))
    names = [own_target, target.machine, target.engine, workload, model]
    hidden = [name for name in names if not is_importable(name)]
    obstacle = ""
    if is_scripted:
        obstacle = "a scenario has injected its faults"
    elif hidden:
        obstacle = f"another process cannot import {hidden[0]}"
    elif own_target and not _has_default_arguments(target):
        obstacle = f"its target has other attributes than {own_target}()"
    runs_own_program = (
        own_target
        or isinstance(target, ProgramTarget)
        or ":" in target.engine
        or (target.machine and not target.machine.startswith(("chaos.", "statemachines")))
    )
    directory = os.getcwd() if runs_own_program else ""
    return Origin(own_target, directory, import_roots(names), obstacle)


def _has_default_arguments(target: Target) -> bool:
    if id(target) in _loaded:
        return True
    try:
        return vars(type(target)()) == vars(target)
    except Exception:  # The user's constructor may need arguments.
        return False


def load_target(name: str) -> Target:
    """Create the target "module:Class"; raise ``TargetUnavailable`` or ``WorkloadFailed``."""
    kind = load(name)
    if not isinstance(kind, type) or not issubclass(kind, Target):
        raise TargetUnavailable(f"{name} is not a Target class")
    try:
        target = kind()
    except Exception as error:
        raise TargetUnavailable(f"cannot create {name} without arguments: {error}") from error
    _loaded[id(target)] = target
    return target


def recorded_target(header: Mapping[str, Any]) -> Target:
    """Return the target of a recorded run, and make the modules of the run importable.

    Raises:
        TargetUnavailable: it is not certain that the same program would run.
    """
    origin = Origin(**header.get("origin", {}))
    if origin.obstacle:
        raise TargetUnavailable(f"only its own test can repeat this run: {origin.obstacle}")
    if origin.directory not in ("", os.getcwd()):
        raise TargetUnavailable(
            f"this run has tested the program in {origin.directory}; change to that directory"
        )
    extend_import_path(header)
    if origin.target:
        target = load_target(origin.target)
    else:
        settings = header.get("target_settings", {})
        target = target_of(header["target"], header["engine"], header["machine"], **settings)
    if target.name != header["target"]:
        raise TargetUnavailable(f"the history does not say how to start {header['target']}")
    if origin.directory and target.version() != header["target_version"]:
        raise TargetUnavailable(
            f"this run has tested {target.name} {header['target_version']}, "
            f"but {target.name} {target.version()} would run now"
        )
    return target
