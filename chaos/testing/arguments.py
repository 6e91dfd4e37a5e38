"""Converts the arguments that ``check_cell`` and ``start_cluster`` have in common."""

from __future__ import annotations

import re
import shutil

from chaos.cluster.cluster import ClusterOptions
from chaos.cluster.proxyserver import TOXIPROXY_PROGRAM
from chaos.cluster.targets import TARGETS
from chaos.cluster.targets.base import Target, TargetUnavailable
from chaos.cluster.targets.machine import ReplicaTarget
from chaos.cluster.targets.program import ProgramTarget
from chaos.imports import is_importable, name_of


def as_name(given: str | type) -> str:
    """Return the name under which a history records a class."""
    if isinstance(given, str):
        return given
    if not isinstance(given, type):
        raise TypeError(f"pass the class {type(given).__name__}, not an instance")
    if "<locals>" in given.__qualname__:
        raise TypeError(f"define {given.__name__} at the top level of its module")
    return name_of(given)


def as_target(given: Target | str | type) -> Target:
    """Return a target that can run here: for a name, a command line, a machine, or a ``Target``."""
    if isinstance(given, Target):
        target = given
    elif isinstance(given, type) and issubclass(given, Target):
        target = given()
    elif isinstance(given, str) and given in TARGETS:
        target = TARGETS[given]()
    elif isinstance(given, str) and not re.fullmatch(r"[\w.]+:[\w.]+", given):
        target = ProgramTarget(given)
    else:
        target = ReplicaTarget(as_name(given))
    if not is_importable(target.machine):
        raise TargetUnavailable(f"the members cannot import {target.machine}; move it to a module")
    target.check()
    return target


def cluster_options(nodes: int, seed: int, proxy: str) -> ClusterOptions:
    if nodes < 2:
        raise ValueError(f"nodes={nodes}: a cluster has at least two members")
    if proxy == "toxid":
        return ClusterOptions(nodes=nodes, seed=seed)
    name = TOXIPROXY_PROGRAM if proxy == "toxiproxy" else proxy
    program = shutil.which(name)
    if program is None:
        raise TargetUnavailable(f'{name} is not on PATH; install it, or use proxy="toxid"')
    return ClusterOptions(nodes=nodes, seed=seed, proxy_program=program)
