"""Passes over the rows of a snapshot whose classes have not changed since it was written.

A member encodes the rows of every changed class again when it loads a snapshot. So all its rows
have the form of its own program, wherever they came from, and the description that it writes into a
snapshot is true for each row. A reader with an equal description of a class can keep the texts.
"""

from __future__ import annotations

import codecs
import json
import operator
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Final

from consensus.codec.references import tag_start
from consensus.codec.table.rows import GROUP_CHARACTERS

_START: Final = f"{tag_start('rows')}["
_BETWEEN_PAIRS: Final = "],["
_scan: Final = json.JSONDecoder().scan_once  # type: ignore[attr-defined]

ReplaceGroup = Callable[[list[str], list[str]], str]
"""Returns what is read in place of a group, from the texts of its keys and of its rows."""


def classes_to_decode(
    stored: Mapping[str, Any] | None, own: Mapping[str, Any] | None, *, widened: bool = False
) -> set[str] | None:
    """Return the classes whose stored values may be read differently now; None for all values.

    Args:
        stored, own: the descriptions of one machine in a snapshot and in this program.
        widened: also return the classes that have only gained types of fields, or members.
    """
    if not stored or not own or not own.get("release") or stored.get("release") != own["release"]:
        return None
    is_kept = operator.eq if widened else _includes
    return {
        name
        for name, shape in stored["classes"].items()
        if shape.get("runs_own_code") or not is_kept(own["classes"].get(name), shape)
    }


def _includes(new: Mapping[str, Any] | None, old: Mapping[str, Any]) -> bool:
    """Return whether a class accepts all values of its former shape, and gives them equal texts.

    No text depends on an annotation, or on the other members of an enumeration.
    """
    if new is None:
        return False
    if "members" in old:
        ignored = dict.fromkeys(["members", "allowed"])
        is_wider = old["members"].items() <= new.get("members", {}).items()
    else:
        ignored = {"types": None}
        before, after = old.get("types", {}), new.get("types", {})
        is_wider = all({*before[name]} <= {*after[name]} for name in before.keys() & after.keys())
    return is_wider and {**old, **ignored} == {**new, **ignored}


def as_texts(keys: list[str], rows: list[str]) -> str:
    """Return the group that the codec reads without decoding its rows."""
    return f"{tag_start('texts')}{json.dumps([keys, rows])}}}"


def replace_groups(
    chunks: Iterable[bytes],
    classes: Collection[str] | None,
    replace: ReplaceGroup,
    count_rows: Callable[[int], object] = lambda rows: None,
) -> Iterator[bytes]:
    """Yield a machine's snapshot, and replace each group of rows that has none of the classes.

    Without ``classes`` all groups stay. No chunk ends inside a group, so each row is decoded once.
    """
    # A class is named at the end of a tag or of a factory, perhaps with type arguments. A row with
    # references is always decoded, because its table must know that it has such rows.
    patterns = [rf' {re.escape(name)}["\[]' for name in classes or ()]
    needs_decoding = re.compile("|".join([*patterns, re.escape(tag_start("graph"))])).search
    pieces = codecs.iterdecode(chunks, "utf-8")
    text, wanted, has_ended = "", 2 * GROUP_CHARACTERS, False
    while text or not has_ended:
        parts, length = [text], len(text)
        while length < wanted and not has_ended:
            parts.append(next(pieces, ""))
            length, has_ended = length + len(parts[-1]), not parts[-1]
        text, wanted = "".join(parts), 2 * GROUP_CHARACTERS
        start = text.find(_START)  # not inside a string, in which its quotes would be escaped
        if start < 0:
            end = len(text) if has_ended else len(text) - len(_START)
        elif group := _measure_group(text, first := start + len(_START)):
            rows, end = group
            count_rows(rows)
            is_kept = classes is None or needs_decoding(text, start, end)
            group_text = text[start:end] if is_kept else replace(*_split_group(text, first, *group))
            # With the next character, without which the reader would read the group again.
            yield (text[:start] + group_text + text[end : end + 1]).encode()
            text = text[end + 1 :]
            continue
        elif has_ended:
            end = len(text)  # the reader reports the error
        else:
            wanted = 2 * len(text)
            continue
        yield text[:end].encode()
        text = text[end:]


def _measure_group(text: str, at: int) -> tuple[int, int] | None:
    """Return the number of the pairs from ``at`` on, and the group's end; None if it has none."""
    try:
        decoded, end = _scan(text, at - 1)
    except (StopIteration, ValueError):
        return None
    return (len(decoded), end + 1) if decoded and text.startswith("}", end) else None


def _split_group(text: str, at: int, count: int, end: int) -> tuple[list[str], list[str]]:
    """Return the texts of the keys and of the rows, for a result of ``_measure_group``."""
    pairs = text[at + 1 : end - len("]]}")].split(_BETWEEN_PAIRS)
    if len(pairs) != count:  # some rows contain those characters too
        pairs = []
        for _ in range(count):
            pair_end = _scan(text, at)[1]
            pairs.append(text[at + 1 : pair_end - 1])
            at = pair_end + 1
    keys = [pair[: _scan(pair, 0)[1]] for pair in pairs]
    return keys, [pair[len(key) + 1 :] for key, pair in zip(keys, pairs, strict=True)]
