"""A user's program with a ``Replica`` as the target."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from chaos.cluster.control import Control
from chaos.cluster.targets.base import Api, Launch, Layout, Target, TargetUnavailable
from chaos.cluster.targets.machine import MachineControl, engine_options
from consensus.client import Client
from consensus.hosting.application import SERVE_STATE_VARIABLE
from consensus.hosting.fault_test import FaultTest
from consensus.runtime.addresses import split_address

PLACEHOLDERS: Final = ("name", "address", "members", "named_members", "directory", "port")

_PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(\w+)\}")
"""It does not match the braces of JSON, or a shell's ``${NAME}``."""
_ASSIGNMENT: Final = re.compile(r"[A-Za-z_]\w*=")


class ProgramTarget(Target):
    """Members are copies of your program, each with a ``Replica``.

    ::

        ProgramTarget("ADDRESS={address} MEMBERS={members} uvicorn shop:app --port {port}")

    Args:
        command: the command line of a member, which may begin with environment variables. No
            shell runs it. Its placeholders are ``{name}``, ``{address}``, ``{members}``,
            ``{named_members}``, ``{directory}``, and ``{port}`` for the program's own API.
        engine: the engine that the program uses, which decides the available faults.
        checking: turns on the checking mode of the ``Replica``.
    """

    name = "program"
    api = Api.MACHINE

    def __init__(
        self, command: str | Sequence[str], engine: str = "native", checking: bool = True
    ) -> None:
        self.command = command if isinstance(command, str) else shlex.join(map(str, command))
        self.engine = engine
        self.checking = checking
        self.has_api_port = "port" in _PLACEHOLDER.findall(self.command)

    @property
    def run_options(self) -> str:
        checking = "" if self.checking else " --no-checking"
        return f"--command {shlex.quote(self.command)} --engine {self.engine}{checking}"

    @property
    def settings(self) -> dict[str, Any]:
        return {"command": self.command, "checking": self.checking}

    def version(self) -> str:
        return f"at {self._parse().command[0]}"

    def check(self) -> None:
        super().check()
        self._parse()
        used = set(_PLACEHOLDER.findall(self.command))
        if unknown := sorted(used.difference(PLACEHOLDERS)):
            known = ", ".join(f"{{{name}}}" for name in PLACEHOLDERS)
            raise TargetUnavailable(f"{{{unknown[0]}}} is not a placeholder; there are {known}")
        if not (used & {"address", "name"} and used & {"members", "named_members"}):
            raise TargetUnavailable(
                "the command needs {address} and {members}, or {name} and {named_members}, "
                "for the first two arguments of its Replica"
            )

    def control(self, address: str, timeout_s: float) -> Control:
        return MachineControl(address, timeout_s)

    def launch(self, member: str, layout: Layout) -> Launch:
        own = layout.members[member]
        peers = {name: layout.members[name].peer for name in layout.group}
        values = {
            "name": member,
            "address": own.peer,
            "members": ",".join(peers.values()),
            "named_members": ",".join(f"{name}={peer}" for name, peer in peers.items()),
            "directory": str(layout.data_directory(member).absolute()),
            "port": own.api.rpartition(":")[2],
        }
        fault_test = FaultTest(
            address=own.peer,
            members=list(peers.values()),
            directory=values["directory"],
            control_port=split_address(own.client)[1],
            checking=self.checking,
            options=engine_options(member, layout),
        )

        def fill(text: str) -> str:
            return _PLACEHOLDER.sub(lambda match: values[match[1]], text)

        template = self._parse()
        environment = {name: fill(value) for name, value in template.environment.items()}
        environment.update(fault_test.as_environment())
        environment[SERVE_STATE_VARIABLE] = "1"
        return Launch([fill(word) for word in template.command], environment)

    def _parse(self) -> Launch:
        """Split the command line, and find its program: first in this Python's environment."""
        try:
            words = shlex.split(self.command)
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


async def halt_reason(address: str, timeout_s: float = 1.0) -> str:
    """Return why the ``Replica`` with this control address has halted, or an empty string."""
    async with Client([address]) as client:
        (status,) = (await client.status(timeout_s)).values()
    return str(status.get("halted") or "")
