"""Finds the parts in which the snapshots of several members differ."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, AnyStr, Final

from consensus.backup.states import Instance, read_state
from consensus.runtime.prefixes import common_prefix

PARTS_MAX: Final = 20
EXCERPT_LENGTH: Final = 80
CONTEXT_LENGTH: Final = 20

_MISSING: Final = object()


def differing_parts(
    snapshots: Mapping[str, bytes], *, falls_back_to_bytes: bool = True
) -> dict[str, dict[str, str]]:
    """Return for each member its values of the first parts that differ, by their Python path.

    Snapshots in JSON, JSON lines or SQLite files are compared by structure, others byte by byte.
    With ``falls_back_to_bytes``, so are snapshots whose values are equal.
    """
    data = list(snapshots.values())
    parts: list[tuple[str, list[str]]] = []
    try:
        parts = list(itertools.islice(_compare("", list(map(read_state, data))), PARTS_MAX))
    except ValueError, RecursionError:
        falls_back_to_bytes = True
    if falls_back_to_bytes and not parts:
        parts = list(_compare("", data))
    return {
        member: {path: values[column] for path, values in parts}
        for column, member in enumerate(snapshots)
    }


def _compare(path: str, values: Sequence[Any]) -> Iterator[tuple[str, list[str]]]:
    texts = list(map(_text, values))
    if len(set(texts)) <= 1:
        return
    kinds = {one.class_name if isinstance(one, Instance) else type(one) for one in values}
    first = values[0] if len(kinds) == 1 else None
    if isinstance(first, Instance) and all(isinstance(one.content, dict) for one in values):
        yield from _compare_items(path, [one.content for one in values], attributes=True)
    elif isinstance(first, dict):
        yield from _compare_items(path, values, attributes=False)
    elif isinstance(first, list | tuple | deque):
        for index, items in enumerate(itertools.zip_longest(*values, fillvalue=_MISSING)):
            yield from _compare(f"{path}[{index}]", items)
    elif isinstance(first, set | frozenset):
        for item in sorted(first.union(*values) - first.intersection(*values), key=repr):
            yield f"{item!r} in {path or 'the state'}", [str(item in one) for one in values]
    elif isinstance(first, bytes) and (not path or len(first) > EXCERPT_LENGTH):
        start = _excerpt_start(values)
        excerpts = [repr(one[start : start + EXCERPT_LENGTH]) for one in values]
        yield f"{path or 'snapshot'} from byte {start}", excerpts
    else:
        yield path or "the state", _excerpts(texts)


def _compare_items(
    path: str, values: Sequence[dict[Any, Any]], *, attributes: bool
) -> Iterator[tuple[str, list[str]]]:
    keys = dict.fromkeys(itertools.chain(*values))
    for key in keys:
        is_name = attributes and isinstance(key, str) and key.isidentifier()
        child = f"{path}.{key}".removeprefix(".") if is_name else f"{path}[{key!r}]"
        yield from _compare(child, [one.get(key, _MISSING) for one in values])
    common = {key for key in keys if all(key in one for one in values)}
    orders = [", ".join(str(key) for key in one if key in common) for one in values]
    if len(set(orders)) > 1:
        yield f"order of the keys of {path or 'the state'}", _excerpts(orders)


def _text(value: Any) -> str:
    return "(missing)" if value is _MISSING else repr(value)


def _excerpts(texts: list[str]) -> list[str]:
    """Cut long texts to the part around their first difference."""
    texts = [text.encode(errors="backslashreplace").decode() for text in texts]  # lone surrogates
    if max(map(len, texts)) <= EXCERPT_LENGTH:
        return texts
    start = _excerpt_start(texts)
    end = start + EXCERPT_LENGTH
    return [
        ("…" if start else "") + text[start:end] + ("…" if text[end:] else "") for text in texts
    ]


def _excerpt_start[AnyStr: (bytes, str)](values: Sequence[AnyStr]) -> int:
    common = common_prefix(values)
    return max(0, len(common) - CONTEXT_LENGTH)
