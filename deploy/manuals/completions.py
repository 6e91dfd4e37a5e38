"""Completion scripts for bash, zsh and fish.

Unlike click's scripts, they start no Python process when Tab is pressed, and also cover the server.
Each finds the subcommand among the typed words, then offers its options and subcommands. Values
without fixed choices are completed as file names.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote
from typing import Final

from deploy.manuals.commands import Command, Option, first_sentence

BASH: Final = """\
_%(name)s() {
    local current=$2 previous=$3 command=%(name)s word words options
    [[ $previous == = ]] && previous=${COMP_WORDS[COMP_CWORD-2]}
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        case "$command $word" in %(paths)s) command+=" $word" ;; esac
    done
    case "${command}:${previous}" in
%(cases)s
    esac
    [[ $current == -* ]] && words=$options
    COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _%(name)s %(name)s
"""
ZSH: Final = """\
#compdef %(name)s
local command=%(name)s previous=$words[CURRENT-1] word
local -a values flags
compset -P 1 '--*=' && previous=${IPREFIX%%=}
for word in $words[2,CURRENT-1]; do
    case "$command $word" in %(paths)s) command+=" $word" ;; esac
done
case "${command}:${previous}" in
%(cases)s
esac
[[ $PREFIX == -* ]] && values=($flags)
_describe argument values || _files
"""
FISH: Final = """\
function __%(name)s_is
    set -l path %(name)s
    for word in (commandline -opc)[2..-1]
        contains -- "$path $word" %(paths)s; and set path "$path $word"
    end
    test "$path" = "$argv"
end
%(rules)s
"""


def bash(program: Command) -> str:
    """Return the script for bash."""
    cases = [
        f"        {pattern}) words={quote(' '.join(words))} options={quote(' '.join(options))} ;;"
        for pattern, words, options in _cases(program)
    ]
    return BASH % {"name": program.name, "paths": _paths(program, "|"), "cases": "\n".join(cases)}


def zsh(program: Command) -> str:
    """Return the function for zsh."""

    def array(words: dict[str, str]) -> str:
        return " ".join(quote(f"{word}:{text}" if text else word) for word, text in words.items())

    cases = [
        f"    {pattern}) values=({array(words)}) flags=({array(options)}) ;;"
        for pattern, words, options in _cases(program)
    ]
    return ZSH % {"name": program.name, "paths": _paths(program, "|"), "cases": "\n".join(cases)}


def fish(program: Command) -> str:
    """Return the script for fish."""
    rules = []
    for command in program.walk():
        start = ["complete", "-c", program.name, "-n", f"__{program.name}_is {command.path}"]
        rules += [[*start, "-f", "-a", word, "-d", text] for word, text in _words(command).items()]
        rules += [[*start, *_fish_option(each)] for each in command.options + command.inherited]
    # In fish a backslash is also special inside single quotes.
    lines = [" ".join(quote(word.replace("\\", "\\\\")) for word in rule) for rule in rules]
    return FISH % {"name": program.name, "paths": _paths(program, " "), "rules": "\n".join(lines)}


def _fish_option(option: Option) -> Iterable[str]:
    for name in option.names:
        kind = "-l" if name.startswith("--") else "-s" if len(name) == 2 else "-o"
        yield from (kind, name.lstrip("-"))
    if option.value:
        yield from ("-x", "-a", " ".join(option.choices)) if option.choices else ("-r", "-F")
    yield from ("-d", first_sentence(option.help))


def _paths(program: Command, separator: str) -> str:
    return separator.join(quote(command.path) for command in program.walk())


def _words(command: Command) -> dict[str, str]:
    subcommands = {child.name: child.summary for child in command.children}
    return subcommands | dict.fromkeys(command.choices, "")


def _cases(program: Command) -> Iterator[tuple[str, dict[str, str], dict[str, str]]]:
    """Yield patterns for "COMMAND:PREVIOUS_WORD", with the words and options that may follow."""
    for command in program.walk():
        options = command.options + command.inherited
        for option in options:
            if option.value:
                pattern = "|".join(quote(f"{command.path}:{name}") for name in option.names)
                yield pattern, dict.fromkeys(option.choices, ""), {}
        described = {name: first_sentence(each.help) for each in options for name in each.names}
        yield f"{quote(command.path)}:*", _words(command), described
