"""What programs that were written for a release rely on: names, arguments, commands, options.

``python -m tests.upgrade.surface MODULE...`` prints it for the release that it runs in, as JSON.
``surface_of`` does that in the tree of an earlier release, so no list of names is kept by hand.

Names are those in ``__all__`` of the public modules, with the public members of classes. A
parameter is written as in a signature: ``name``, ``name=`` if it may be left out, ``*name`` if it
is taken by name only. Commands and options are those that ``--help`` lists.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import inspect
import io
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any, Final
from unittest import mock

Surface = Mapping[str, Mapping[str, str]]
"""``names``: parameters by "module:name"; ``programs``: options by command. Spaces separate."""

PROJECT: Final = ("consensus", "statemachines", "kvstore", "chaos")
PROGRAMS: Final = ("kvstore", "kvctl", "raftyard", "chaos")
DEPTH_MAX: Final = 3
"""Words of the longest command."""


def surface_of(tree: Path, modules: Sequence[str]) -> Surface:
    """Return what the release in a directory offers in its programs and in these modules."""
    command = [sys.executable, "-P", __file__, *modules]
    environment = {**os.environ, "PYTHONPATH": str(tree)}
    return json.loads(subprocess.check_output(command, env=environment, timeout=200))


def surface(modules: Sequence[str]) -> Surface:
    """Return what the release that is running offers."""
    names = {
        f"{module}:{path}": " ".join(_parameters(found))
        for module in modules
        for path, found in public_names(importlib.import_module(module))
    }
    return {"names": names, "programs": _commands()}


def missing(old: Surface) -> list[str]:
    """Return a sentence for everything in ``old`` that is not offered any more."""
    told = []
    for place, parameters in old["names"].items():
        module, _, path = place.partition(":")
        try:
            found = _find(importlib.import_module(module), path)
        except (ImportError, AttributeError):
            told.append(f"{place} is gone")
            continue
        told += [
            f"{place}: {fault}" for fault in _incompatible(parameters.split(), _parameters(found))
        ]
    commands = _commands()
    for command, options in old["programs"].items():
        if command not in commands:
            told.append(f"the command `{command}` is gone")
            continue
        gone = set(options.split()) - set(commands[command].split())
        told += [f"`{command}` has no {option} any more" for option in sorted(gone)]
    return told


# -- names -------------------------------------------------------------------------------------


def public_names(module: Any) -> Iterator[tuple[str, Any]]:
    """Yield the module's names and their members; a module without ``__all__`` has its own."""
    own = [name for name, value in vars(module).items() if _is_own(value, module.__name__)]
    for name in sorted(getattr(module, "__all__", own)):
        found = getattr(module, name)
        yield name, found
        if inspect.isclass(found):
            for member in dir(found):
                owner = next((each for each in found.__mro__ if member in vars(each)), object)
                ours = owner.__module__.partition(".")[0] in PROJECT
                if ours and not member.startswith("_"):
                    yield f"{name}.{member}", _find(module, f"{name}.{member}")


def _is_own(value: Any, module: str) -> bool:
    name = getattr(value, "__name__", "_")
    return (
        callable(value) and getattr(value, "__module__", "") == module and not name.startswith("_")
    )


def _find(module: Any, path: str) -> Any:
    """Return what a path names; a method as a function that takes ``self``."""
    first, _, member = path.partition(".")
    found = getattr(module, first)
    return inspect.getattr_static(found, member) if member else found


def _parameters(found: Any) -> list[str]:
    """Return how something is called; nothing for what is not called."""
    found = getattr(found, "__func__", found)
    try:
        parameters = inspect.signature(found).parameters.values()
    except (TypeError, ValueError):
        return []
    return [_written(each) for each in parameters]


def _written(parameter: inspect.Parameter) -> str:
    if parameter.kind is parameter.VAR_POSITIONAL:
        return "*"
    if parameter.kind is parameter.VAR_KEYWORD:
        return f"**{parameter.name}"
    star = "*" if parameter.kind is parameter.KEYWORD_ONLY else ""
    return f"{star}{parameter.name}{'' if parameter.default is parameter.empty else '='}"


def _incompatible(old: Sequence[str], new: Sequence[str]) -> Iterator[str]:
    """Say why calls that were right for the parameters ``old`` are wrong for ``new``."""
    if not old:
        return
    optional = {each.strip("*=") for each in new if each.endswith("=") or each.startswith("**")}
    places = [each.strip("=") for each in new if not each.startswith("*")]
    known = {each.strip("*=") for each in new}
    takes_any = any(each.startswith("**") for each in new)
    for place, each in enumerate(old):
        name = each.strip("*=")
        if each == "*" or each.startswith("**"):
            continue
        if name not in known:
            if not takes_any:
                yield f"the argument {name} is gone"
        elif each.endswith("=") and name not in optional:
            yield f"the argument {name} must be given now"
        elif not each.startswith("*") and places[place : place + 1] != [name]:
            yield f"the argument {name} is not at its place any more"
    before = {each.strip("*=") for each in old}
    for name in sorted(known - before - optional - {""}):
        yield f"the argument {name} is new and must be given"


# -- programs ----------------------------------------------------------------------------------


def _commands() -> dict[str, str]:
    """Return the options of every command."""
    return {
        " ".join(words): " ".join(options) for name in PROGRAMS for words, options in _help((name,))
    }


def _help(words: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], list[str]]]:
    """Yield a command and those below it, with their options."""
    text = _run([*words, "--help"])
    options = set(re.findall(r"^\s{1,8}(?:-\w, )?(--[a-z][\w-]*)", text, re.M))
    options |= set(re.findall(r" / (--[a-z][\w-]*)", text))
    yield words, sorted(options)
    section = re.search(r"^Commands:\n((?:  .*\n?)+)", text, re.M)
    if section is not None and len(words) < DEPTH_MAX:
        for name in re.findall(r"^  (\S+)", section.group(1), re.M):
            if name != "help":
                yield from _help((*words, name))


def _run(words: list[str]) -> str:
    """Run an installed program in this process; return what it printed."""
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    with (
        mock.patch.object(sys, "argv", words),
        contextlib.redirect_stdout(out),
        contextlib.suppress(SystemExit),
    ):
        _program(words[0])()
    out.flush()
    return out.buffer.getvalue().decode()


@functools.cache
def _program(name: str) -> Any:
    (found,) = entry_points(group="console_scripts", name=name)
    return found.load()


if __name__ == "__main__":
    json.dump(surface(sys.argv[1:]), sys.stdout, indent=0, sort_keys=True)
    print()
