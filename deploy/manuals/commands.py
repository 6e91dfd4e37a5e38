"""One description for the commands of click and argparse, and for the server's own flags."""

from __future__ import annotations

import argparse
import inspect
import re
from collections.abc import Iterator
from typing import Final

import attrs
import click

import chaos.cli
import consensus.cli
from consensus.syncobj import convert, syncobj_admin
from kvstore.cli.kvctl.app import program as kvctl
from kvstore.cli.server_help import INTRO, OUTRO
from kvstore.flags.definitions import USED, Flag

SERVER_CHOICES: Final = {
    "auto-compaction-mode": ("periodic", "revision"),
    "engine": ("native", "pysyncobj", "local"),
    "initial-cluster-state": ("new", "existing"),
    "log-format": ("auto", "json", "console"),
    "log-level": ("debug", "info", "warn", "error"),
    "metrics": ("basic", "extensive"),
    "ui": ("on", "read-only", "off"),
}
"""Values that are completed for flags of the server."""


@attrs.frozen
class Option:
    """An option; ``value`` names its value, and is empty for a switch."""

    names: tuple[str, ...]
    value: str
    help: str
    choices: tuple[str, ...] = ()
    group: str = ""


@attrs.frozen
class Command:
    """A program or subcommand.

    Args:
        path: the words that call it, such as "kvctl lease grant".
        description: paragraphs; those that are indented or start with "\\b" keep their lines.
        inherited: options that it accepts, but that only the program's page describes.
        choices: values of its arguments.
    """

    path: str
    summary: str
    usage: str
    description: str
    options: tuple[Option, ...]
    children: tuple[Command, ...] = ()
    inherited: tuple[Option, ...] = ()
    choices: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The last word of the path."""
        return self.path.rpartition(" ")[2]

    def walk(self) -> Iterator[Command]:
        """Yield this command and all below it."""
        yield self
        for child in self.children:
            yield from child.walk()


def programs() -> list[Command]:
    """Return all programs of the distribution."""
    roots = {"kvctl": kvctl("3"), "raftyard": consensus.cli.main, "chaos": chaos.cli.main}
    roots["raftyard-chaos"] = chaos.cli.main
    return [
        _server(),
        *(_from_click(name, root) for name, root in roots.items()),
        _from_argparse("raftyard_syncobj_admin", syncobj_admin.create_parser()),
        _from_argparse("syncobj_convert", convert.create_parser()),
    ]


def first_sentence(text: str) -> str:
    """Return the first sentence of a help text, on one line and without its period."""
    return " ".join(re.split(r"\.(?:\s|$)|\n\n", text)[0].split())


def _from_click(
    path: str,
    command: click.Command,
    parent: click.Context | None = None,
    shared: tuple[Option, ...] = (),
) -> Command:
    context = click.Context(command, parent, **command.context_settings)
    options, hidden = [], set()
    choices: tuple[str, ...] = ()
    for parameter in command.get_params(context):
        values = tuple(map(str, getattr(parameter.type, "choices", ())))
        names = tuple(sorted([*parameter.opts, *parameter.secondary_opts], key=len))
        if not isinstance(parameter, click.Option):
            choices += values
        elif record := parameter.get_help_record(context):
            takes_value = not (parameter.is_flag or parameter.count)
            value = record[0].rpartition(f"{names[-1]} ")[2] if takes_value else ""
            if not values and value.startswith("["):  # such as [native|local|MODULE:NAME]
                values = tuple(each for each in value.strip("[]").split("|") if each.islower())
            options.append(Option(names, value, record[1], values))
        else:
            hidden.add(names)
    children = []
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            if child is not None and not child.hidden:
                children.append(
                    _from_click(f"{path} {name}", child, context, shared or tuple(options))
                )
    text = inspect.cleandoc(command.help or "").partition("\f")[0]
    return Command(
        path,
        summary=first_sentence(text),
        usage=" ".join(command.collect_usage_pieces(context)),
        description=f"{text}\n\n{inspect.cleandoc(command.epilog or '')}",
        options=tuple(options),
        children=tuple(children),
        inherited=tuple(option for option in shared if option.names in hidden),
        choices=choices,
    )


def _from_argparse(name: str, parser: argparse.ArgumentParser) -> Command:
    options = []
    for action in parser._actions:
        value = action.metavar if isinstance(action.metavar, str) else action.dest.upper()
        names = tuple(action.option_strings)
        options.append(Option(names, "" if action.nargs == 0 else value, action.help or ""))
    text = parser.description or ""
    return Command(name, first_sentence(text), "[OPTIONS]", text, tuple(options))


def _server() -> Command:
    options = tuple(_from_flag(flag) for flag in USED if flag.help)
    title, _, introduction = INTRO.partition("\n\n")
    convert = Command(
        "kvstore convert",
        summary="Convert a data directory to another engine",
        usage="--to ENGINE [OPTIONS]",
        description="Stop the member first, and pass the options with which it is started.",
        options=(Option(("--to",), "ENGINE", "the new engine", SERVER_CHOICES["engine"]),),
        inherited=options,
    )
    summary = title.partition(" - ")[2]
    return Command("kvstore", summary, "[OPTIONS]", f"{introduction}\n{OUTRO}", options, (convert,))


def _from_flag(flag: Flag) -> Option:
    value = {"bool": "", "string": "TEXT", "duration": "DURATION"}.get(flag.kind, "NUMBER")
    text = flag.help
    if flag.default:
        default = f"{flag.default:g}s" if flag.kind == "duration" else flag.default
        text += f" [default: {'true' if default is True else default}]"
    return Option((f"--{flag.name}",), value, text, SERVER_CHOICES.get(flag.name, ()), flag.group)
