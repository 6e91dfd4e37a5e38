"""Reads the commands and flags of etcd's tools from their help."""

import functools
import re
import subprocess
from typing import NamedTuple

from tests.interop import require_etcd

V3, UTL, V2 = TOOLS = "etcdctl", "etcdutl", "etcdctl2"
COMMAND_LIST = re.compile(r"^.*commands:?\n((?: {2,3}\S.*\n)+)", re.MULTILINE | re.IGNORECASE)
FLAG_LINE = re.compile(r"^ +(-[\w-]+(?: \w+)?(?:, -[\w-]+(?: \w+)?)*)  ", re.MULTILINE)


class Flag(NamedTuple):
    """``names`` begins with the long name. ``kind`` is empty for a boolean."""

    names: tuple[str, ...]
    kind: str

    @property
    def name(self):
        return self.names[0]

    @property
    def variable(self):
        return "ETCDCTL_" + self.name.lstrip("-").replace("-", "_").upper()


def program_of(tool):
    return require_etcd("etcdctl", "3.4") if tool == V2 else require_etcd(tool)


def variables_of(tool):
    return {"ETCDCTL_API": "2"} if tool == V2 else {}


@functools.cache
def _output(tool, *words):
    command = [program_of(tool), *words]
    return subprocess.check_output(command, env=variables_of(tool), text=True, timeout=60)


def _flags_in(text):
    flags = []
    for line in FLAG_LINE.findall(text):
        forms = [form.partition(" ") for form in line.split(", ")]
        names = sorted((name for name, _, _ in forms), key=len, reverse=True)
        flags.append(Flag(tuple(names), forms[-1][2]))
    return [flag for flag in flags if flag.name != "--help"]


def global_flags(tool):
    return _flags_in(_output(tool, "options" if tool == V3 else "--help"))


def commands(tool, *path):
    """Yield the words and the own flags of each command that has no subcommands."""
    text = _output(tool, *path, "--help")
    names = re.findall(r"^ +([\w-]+)", "".join(COMMAND_LIST.findall(text)), re.MULTILINE)
    for name in names:
        if name != "help":
            yield from commands(tool, *path, name)
    if not names:
        yield path, [flag for flag in _flags_in(text) if flag not in global_flags(tool)]
