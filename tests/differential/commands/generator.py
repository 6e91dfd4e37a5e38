"""Generates the command lines: each flag in each position and spelling, and each output format."""

import itertools
import shlex
from typing import NamedTuple

from tests.differential.commands import samples
from tests.differential.commands.tools import TOOLS, V2, V3, commands, global_flags


class Line(NamedTuple):
    """A command line. ``flag`` is the long name of the flag that it varies, if any.

    If only kvctl accepts the position of a flag, etcd's tool gets the words of ``equivalent``.
    """

    tool: str
    command: str
    words: tuple[str, ...]
    variables: tuple[tuple[str, str], ...] = ()
    flag: str = ""
    equivalent: tuple[str, ...] = ()

    def __str__(self):
        return " ".join([*map("=".join, self.variables), self.tool, shlex.join(self.words)])

    def has(self, *flags):
        given = {self.flag, *(word.partition("=")[0] for word in self.words)}
        return not given.isdisjoint(flags)

    @property
    def end(self):
        """The last position at which a flag can stand."""
        return self.words.index("--") if "--" in self.words else len(self.words)

    def add(self, *words, at=None):
        at = self.end if at is None else at
        return self._replace(words=(*self.words[:at], *words, *self.words[at:]))


def all_lines():
    lines = dict.fromkeys(line for tool in TOOLS for line in _lines_of(tool))
    # A second voter would cost the server its quorum; tests/kvstore/cli/kvctl adds voters.
    return [line for line in lines if "--learner=false" not in line.words]


def _lines_of(tool):
    for path, flags in commands(tool):
        name = " ".join(path)
        if path[0] in samples.MISSING[tool]:
            yield Line(tool, name, (*path, "--help"))
            continue
        arguments = map(shlex.split, samples.ARGUMENTS[tool][name])
        bases = [Line(tool, name, (*path, *each)) for each in arguments]
        yield from bases
        yield from _formats_and_arguments(bases[0], path)
        for flag in flags:
            yield from _forms(bases[0], flag, is_global=False)
            yield from (base.add(_usual(flag)) for base in bases[1:2])
        for pair in itertools.combinations(flags, 2):
            yield bases[0].add(*map(_usual, pair))
        if name == samples.USES_GLOBAL_FLAGS[tool]:
            for flag in global_flags(tool):
                yield from _forms(bases[0], flag, is_global=True)
    for text in samples.MANUALS[tool]:
        name = next((name for name in samples.ARGUMENTS[tool] if name in text), "")
        yield Line(tool, name, tuple(text.split()))


def _formats_and_arguments(base, path):
    arguments = base.words[len(path) :]
    yield base._replace(words=path)
    yield base.add("surplus")
    if base.tool == V2:
        return
    yield base._replace(words=(*path[:-1], path[-1][:-1], *arguments))
    for name in ("simple", "json", "fields", "table"):
        yield base.add("-w", name)
        if base.tool == V3 and name != "table":
            yield base.add("-w", name, "--hex")


def _usual(flag):
    return f"{flag.name}={samples.VALUES[flag.name][0]}" if flag.kind else flag.name


def _forms(base, flag, *, is_global):
    booleans = ("true", "false", "T", "maybe") if is_global else ("true", "false")
    value, *others = samples.VALUES[flag.name] if flag.kind else booleans
    group = next((each for each in samples.TOGETHER if flag.name in each), {})
    base = base._replace(flag=flag.name)
    home = 0 if is_global else base.end
    companions = [f"{name}={text}" for name, text in group.items() if name != flag.name]
    lines = []
    for at in sorted({*range(len(base.command.split()) + 1), base.end}):
        is_misplaced = base.tool == V2 and (at == 0) != is_global
        for words in ([f"{flag.name}={value}"], [flag.name, *[value] * bool(flag.kind)]):
            line = base.add(*words, at=at)
            # Both programs reject a command's boolean before its name, unless it has a value.
            if is_misplaced and (is_global or words != [flag.name]):
                usual = base.add(*words, at=0 if is_global else 1).add(*companions, at=0)
                line = line._replace(equivalent=usual.words)
            lines.append(line)
    spellings = [*_spellings(base.tool, flag, value), *([f"{flag.name}={v}"] for v in others)]
    lines += [base.add(*words, at=home) for words in spellings]
    lines += [base.add(flag.name, other, at=home) for other in others if other.startswith("-")]
    inherited = base._replace(variables=((flag.variable, value),))
    lines += [inherited, *[inherited.add(_usual(flag), at=0)] * is_global]
    return [line.add(*companions, at=0) for line in lines]


def _spellings(tool, flag, value):
    if not flag.kind:
        yield flag.name, f"{flag.name}=false"
    # The v2 mode has Go's standard flags, which take one or two dashes.
    single_dash = [flag.name[1:]] if tool == V2 and flag.name.startswith("--") else []
    for name in (*flag.names[1:], *single_dash):
        yield (name, value) if flag.kind else (name,)
        if value:
            yield (f"{name}={value}",)
        if value and flag.kind and tool != V2:
            yield (name + value,)
