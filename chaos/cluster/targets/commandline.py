"""A user's command line, with environment variables and placeholders. No shell runs it."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from chaos.cluster.targets.base import Launch, TargetUnavailable

_PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(\w+)\}")
"""It does not match the braces of JSON, or a shell's ``${NAME}``."""
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=")


class CommandLine:
    def __init__(self, command: str | Sequence[object]) -> None:
        self.text = command if isinstance(command, str) else shlex.join(map(str, command))
        self.placeholders = set(_PLACEHOLDER.findall(self.text))

    def check(self, placeholders: Sequence[str]) -> None:
        """Raise ``TargetUnavailable`` if the command cannot run, or has other placeholders."""
        self.parse()
        if unknown := sorted(self.placeholders.difference(placeholders)):
            known = ", ".join(f"{{{name}}}" for name in placeholders)
            raise TargetUnavailable(f"{{{unknown[0]}}} is not a placeholder; there are {known}")

    def launch(self, values: Mapping[str, str], variables: Mapping[str, str]) -> Launch:
        """Replace the placeholders with values, and add environment variables."""

        def fill(text: str) -> str:
            return _PLACEHOLDER.sub(lambda match: values[match[1]], text)

        template = self.parse()
        environment = {name: fill(value) for name, value in template.environment.items()}
        return Launch([fill(word) for word in template.command], {**environment, **variables})

    def parse(self) -> Launch:
        """Split the command line, and find its program: first in this Python's environment."""
        try:
            words = shlex.split(self.text)
        except ValueError as error:
            raise TargetUnavailable(f"cannot read the command: {error}") from None
        directories = [str(Path(sys.executable).parent), *os.get_exec_path()]
        environment = {"PATH": os.pathsep.join(directories), "PYTHONUNBUFFERED": "1"}
        while words and _ASSIGNMENT.match(words[0]):
            name, _, value = words.pop(0).partition("=")
            environment[name] = value
        if not words:
            raise TargetUnavailable("the command names no program")
        program = shutil.which(words[0], path=environment["PATH"])
        if program is None:
            raise TargetUnavailable(f"{words[0]} is not an executable file, or not on PATH")
        return Launch([program, *words[1:]], environment)
