"""Translates the syntax of Go's flag parsers into the syntax that click reads.

etcdctl accepts a command's options before its name, abbreviated commands, ``--flag=false`` and
``-w=json``. Its v2 commands also accept ``-recursive``. The translation looks up each option in the
command, because the value of an option must stay as it is, even if it resembles another option.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

import click

from kvstore.cli.kvctl.golang import parse_integer
from kvstore.flags.golang import parse_bool


class _Int64(click.ParamType[int]):
    """An integer that fits the fields of the API. A leading zero does not make it octal."""

    name = "integer"

    def convert(
        self, value: str | int, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        text = str(value)
        try:
            return parse_integer(text, 16 if "x" in text.lower() else 10)
        except ValueError:
            self.fail(f"{text!r} is not a valid integer of 64 bits.", param, ctx)


INT64: Final = _Int64()

_NEGATIVE_NUMBER: Final = re.compile(r"-\.?\d")


def normalize(
    command: click.Command, arguments: Sequence[str], *, is_v2: bool = False
) -> list[str]:
    """Return the arguments in click's syntax. Mistakes remain for click to report."""
    options = _options_of(command, is_v2=is_v2)
    if not isinstance(command, click.Group):
        # Both versions of the program have these two commands of v2.
        return _respelled(options, arguments, has_numbers=is_v2 or command.name in ("set", "mk"))
    own: list[str] = []
    early: list[str] = []
    words = iter(arguments)
    for word in words:
        if word == "--":
            break
        if not word.startswith("-"):
            name, subcommand = _subcommand(command, word)
            if subcommand is None:
                break
            rest = normalize(subcommand, [*early, *words], is_v2=is_v2)
            return [*_respelled(options, own), name, *rest]
        # Subcommands have the group's options too. The order must stay, as the last value counts.
        shared = early or own
        if word in ("-h", "--help"):
            own.append(word)
        elif option := _find(options, word):
            shared += [word] if option.is_flag else _with_value(word, words)
        elif word[:2] in options:  # -wjson
            shared.append(word)
        else:  # Like etcdctl, assume that an option of the subcommand has a value.
            early += _with_value(word, words)
    return _respelled(options, arguments)


def _with_value(word: str, following: Iterator[str]) -> list[str]:
    return [word] if "=" in word else [word, *islice(following, 1)]


def _subcommand(group: click.Group, word: str) -> tuple[str, click.Command | None]:
    ctx = click.Context(group)
    names = [name for name in group.list_commands(ctx) if name.startswith(word)]
    name = names[0] if len(names) == 1 else word
    return name, group.get_command(ctx, name)


def _options_of(command: click.Command, *, is_v2: bool) -> dict[str, click.Option]:
    options = (each for each in command.params if isinstance(each, click.Option))
    named = {name: each for each in options for name in (*each.opts, *each.secondary_opts)}
    if is_v2:  # In v3, `lock NAME find -user ann` must fail, not run `find` without its condition.
        named |= {name[1:]: each for name, each in named.items() if name.startswith("--")}
    return named


def _find(options: Mapping[str, click.Option], word: str) -> click.Option | None:
    return options.get(word.partition("=")[0])


def _respelled(
    options: Mapping[str, click.Option], arguments: Sequence[str], *, has_numbers: bool = False
) -> list[str]:
    """Respell the options. With ``has_numbers``, a negative number is an argument."""
    parts: list[list[str]] = []
    last: list[str] = []  # "--" and the arguments that must follow it
    words = iter(arguments)
    for word in words:
        option = _find(options, word)
        name, equals, value = word.partition("=")
        if word == "--":
            last = [*(last or [word]), *words]
        elif (has_numbers and _NEGATIVE_NUMBER.match(word)) or (last and not word.startswith("-")):
            last = [*(last or ["--"]), word]
        elif option is None or name in option.secondary_opts or f"-{name}" in option.secondary_opts:
            parts.append([word])
        elif not option.is_flag:
            name = max(option.opts, key=len)  # click reads `=` only after a long name.
            parts.append(_with_value(name + equals + value, words))
        elif not equals or _is_true(option, value):
            parts.append(option.opts[:1])
        else:
            parts = [part for part in parts if part != option.opts[:1]]
            parts.append(option.secondary_opts[:1])
    return [word for part in (*parts, last) for word in part]


def _is_true(option: click.Option, value: str) -> bool:
    try:
        return parse_bool(value)
    except ValueError as error:
        raise click.BadParameter(f"{error}.", param_hint=max(option.opts, key=len)) from None
