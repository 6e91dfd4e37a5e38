"""The little that this package needs to know about the text of SQL statements."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Collection, Iterator
from typing import Final

DML: Final = ("insert", "update", "delete", "replace")
"""``sqlite3`` begins a transaction before a statement whose first word is one of these."""

_TOKEN: Final = re.compile(
    r"""--[^\n]*|/\*.*?(?:\*/|\Z)
    |(?P<token>(?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]|[\w$]+|[^\s\ufeff])""",
    re.DOTALL | re.VERBOSE,
)
"""SQLite treats a byte order mark as white space."""
_SEMICOLON: Final = re.compile(
    r""";|--[^\n]*|/\*.*?(?:\*/|\Z)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]""", re.DOTALL
)
"""Also matches the comments and quotes of ``_TOKEN``, in which a semicolon ends nothing."""
_DML_START: Final = re.compile(rf"[ \t\r\n]*(?:{'|'.join(DML)})[ \t\r\n]")
_PARAMETER: Final = re.compile(
    r"""(?P<quoted>'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\])|\?\d*|(?<![\w$])[:@$][\w$]+"""
)


def _tokens(sql: str) -> Iterator[re.Match[str]]:
    return (match for match in _TOKEN.finditer(sql) if match["token"])


def quoted(name: str) -> str:
    """Return a name as an identifier."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """Return text as a string literal."""
    return "'" + text.replace("'", "''") + "'"


def unquoted(token: str) -> str:
    """Return the name for which a token stands. SQLite accepts four kinds of quotes."""
    if token[0] == "[":
        return token[1:-1]
    return token[1:-1].replace(token[0] * 2, token[0]) if token[0] in "\"'`" else token


def tokens_of(sql: str) -> list[str]:
    """Return the tokens as they are written, without comments and white space."""
    return [token[0] for token in _tokens(sql)]


def words_of(sql: str) -> Iterator[str]:
    """Yield the tokens of a statement in lower case, with their quotes."""
    return (token[0].lower() for token in _tokens(sql))


def first_word(sql: str) -> str:
    """Return the keyword with which a statement begins, in lower case."""
    for token in _TOKEN.finditer(sql):
        if token[0].isalpha():
            return token[0].lower()
    return ""


def is_plain_dml(sql: object) -> bool:
    """Return whether a statement certainly changes only rows, returns none, and calls no counter.

    The test is quick, and so it is also false for a statement that only quotes one of these words.
    """
    return (
        isinstance(sql, str)
        and _DML_START.match(text := sql.lower()) is not None
        and "returning" not in text
        and "sqlite_s" not in text
        and "changes" not in text
        and "last_insert_rowid" not in text
    )


def names_in(sql: str) -> set[str]:
    """Return the tokens of a statement in lower case, without the quotes of identifiers."""
    return {
        text[1:-1].replace('""', '"') if text[0] == '"' else text
        for text in (token[0].lower() for token in _tokens(sql))
    }


def counters_in(sql: str) -> set[str]:
    """Return which of ``last_insert_rowid``, ``changes`` and ``total_changes`` a text calls."""
    text = sql.lower()
    if "changes" not in text and "last_insert_rowid" not in text:
        return set()
    words = list(words_of(text))
    called = {
        unquoted(word) for at, word in enumerate(words) if words[at + 1 : at + 3] == ["(", ")"]
    }
    return called & {"last_insert_rowid", "changes", "total_changes"}


def statements_of(script: str) -> Iterator[str]:
    """Yield the statements of a script."""
    start = 0
    for token in _SEMICOLON.finditer(script):
        if token[0] == ";" and sqlite3.complete_statement(script[start : token.end()]):
            yield script[start : token.end()]
            start = token.end()
    if script[start:].strip():
        yield script[start:]


def calls_in(definition: str, functions: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the name and the arguments of the calls in a table or index, except in defaults."""
    opened: list[tuple[str, int]] = []
    previous, in_condition = "", False
    for token in _tokens(definition):
        if token[0] == "(":
            opened.append((previous, token.end()))
        elif token[0] == ")" and opened:
            name, start = opened.pop()
            outer = [word for word, _ in opened]
            if name in functions and (outer or in_condition) and "default" not in outer:
                yield name, definition[start : token.start()]
        word = token[0].lower()
        in_condition |= word == "where"
        previous = "" if previous == "references" else word.strip('"`[]')


def is_vacuum(sql: str) -> bool:
    """Return whether a statement is VACUUM without INTO."""
    if first_word(sql) != "vacuum":
        return False
    return [unquoted(word) for word in words_of(sql) if word != ";"][1:] in ([], ["main"])


def module_of(definition: str) -> str:
    """Return the module of a virtual table in lower case, or "" for another table."""
    if not definition.startswith("CREATE VIRTUAL"):
        return ""
    words = list(words_of(definition))
    return unquoted(words[words.index("using") + 1])


def outer_tokens(sql: str) -> Iterator[re.Match[str]]:
    """Yield the tokens of a statement that are not within parentheses."""
    depth = 0
    for token in _tokens(sql):
        depth -= token[0] == ")"
        if not depth:
            yield token
        depth += token[0] == "("


def main_verb(sql: str) -> str:
    """Return the keyword that says what a statement does, also after WITH."""
    if (word := first_word(sql)) != "with":
        return word
    previous = ""
    for token in outer_tokens(sql):
        if previous == ")" and (word := token[0].lower()) not in (",", "as"):
            return word
        previous = token[0]
    return "with"


def as_view(sql: str) -> str | None:
    """Return a SELECT without parameters that has the columns of a statement's result."""
    text = _TOKEN.sub(lambda token: token["token"] or " ", sql)
    text = _PARAMETER.sub(lambda match: match["quoted"] or " NULL ", text)
    if (verb := main_verb(text)) in ("select", "values"):
        return text
    tokens = list(outer_tokens(text))
    words = [token[0].lower() for token in tokens]
    if verb not in ("insert", "replace", "update", "delete") or "returning" not in words:
        return None
    at = words.index(verb) + 1
    at += 2 * (words[at] == "or")
    at += words[at] in ("into", "from")
    at += 2 * (words[at + 1] == ".")
    columns = text[tokens[words.index("returning")].end() :].strip().rstrip(";")
    return f"SELECT {columns} FROM {tokens[at][0]}"


def rowid_name(columns: list[str]) -> str | None:
    """Return a name of the rowid that no column hides."""
    taken = {column.lower() for column in columns}
    return next((name for name in ("_rowid_", "rowid", "oid") if name not in taken), None)
