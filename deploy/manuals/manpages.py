"""Formats a command as a page in the language of man(7)."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter

from consensus import __version__
from deploy.manuals.commands import Command


def page_name(path: str) -> str:
    """Return the name under which ``man`` finds a command."""
    return path.replace(" ", "-")


def man_page(command: Command) -> str:
    """Return the page; ``SOURCE_DATE_EPOCH`` sets its date for reproducible builds."""
    name = page_name(command.path)
    built = time.gmtime(float(os.environ.get("SOURCE_DATE_EPOCH") or time.time()))
    lines = [
        f'.TH {name.upper()} 1 {time.strftime("%Y-%m-%d", built)} "Raftyard {__version__}"',
        ".nh",
        ".ad l",
        ".SH NAME",
        _escape(f"{name} - {command.summary}"),
        ".SH SYNOPSIS",
        f"{_bold(command.path)} {_escape(command.usage)}",
        ".SH DESCRIPTION",
        "\n.PP\n".join(_paragraphs(command.description)),
        *_commands(command),
        *_options(command),
    ]
    if parent := command.path.rpartition(" ")[0]:
        related = sorted({parent, parent.split()[0]})
        lines += [".SH SEE ALSO", ", ".join(map(_reference, related))]
    return "\n".join(lines) + "\n"


def _paragraphs(text: str) -> Iterator[str]:
    for paragraph in re.split(r"\n{2,}", text.strip()):
        if paragraph.startswith(("\b", " ")) or "\n " in paragraph:
            yield ".nf\n" + _escape(re.sub(" *\b", "", paragraph).strip("\n")) + "\n.fi"
        else:
            yield _escape(paragraph)


def _commands(command: Command) -> Iterator[str]:
    if command.children:
        yield ".SH COMMANDS"
    for child in command.children:
        yield from (".TP", _reference(child.path), _escape(child.summary))


def _options(command: Command) -> Iterator[str]:
    yield ".SH OPTIONS"
    for group, options in groupby(command.options, attrgetter("group")):
        if group:
            yield f".SS {_escape(group)}"
        for option in options:
            value = rf" \fI{_escape(option.value)}\fR" if option.value else ""
            yield ".TP"
            yield ", ".join(map(_bold, option.names)) + value
            yield _escape(" ".join(option.help.replace("\b", "").split())) or r"\&"


def _reference(path: str) -> str:
    return f"{_bold(page_name(path))}(1)"


def _bold(text: str) -> str:
    return rf"\fB{_escape(text)}\fR"


def _escape(text: str) -> str:
    """Return text that is printed unchanged, so that examples can be copied."""
    text = text.translate(str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga"}))
    text = re.sub(r"[^\0-\x7f]", lambda found: rf"\[u{ord(found[0]):04X}]", text)
    return re.sub(r"(?m)^\.", r"\\&.", text)
