"""Finds the parts in which the snapshots of several members differ."""

from __future__ import annotations

import itertools
import json
import os.path
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, AnyStr, Final

PARTS_MAX: Final = 20
EXCERPT_LENGTH: Final = 80
CONTEXT_LENGTH: Final = 20

_MISSING: Final = object()


def differing_parts(snapshots: Mapping[str, bytes]) -> dict[str, dict[str, str]]:
    """Return for each member its values of the first parts that differ, by their path.

    Snapshots in JSON or JSON lines are compared by structure, others byte by byte.
    """
    data = list(snapshots.values())
    parts: list[tuple[str, list[str]]] = []
    with suppress(ValueError, RecursionError):
        parts = list(itertools.islice(_compare("", [_parse(one) for one in data]), PARTS_MAX))
    if not parts and len(set(data)) > 1:
        start = _excerpt_start(data)
        excerpts = [repr(one[start : start + EXCERPT_LENGTH]) for one in data]
        parts = [(f"snapshot from byte {start}", excerpts)]
    return {
        member: {path: values[column] for path, values in parts}
        for column, member in enumerate(snapshots)
    }


def _parse(snapshot: bytes) -> Any:
    try:
        return json.loads(snapshot)
    except ValueError:
        return {"lines": [json.loads(line) for line in snapshot.splitlines()]}


def _compare(path: str, values: Sequence[Any]) -> Iterator[tuple[str, list[str]]]:
    texts = [
        "(missing)" if one is _MISSING else json.dumps(one, ensure_ascii=False) for one in values
    ]
    if len(set(texts)) <= 1:
        return
    if all(isinstance(one, dict) for one in values):
        keys = dict.fromkeys(itertools.chain(*values))
        for key in keys:
            child = f"{path}[{key!r}]" if path or not key.isidentifier() else key
            yield from _compare(child, [one.get(key, _MISSING) for one in values])
        common = {key for key in keys if all(key in one for one in values)}
        orders = [", ".join(key for key in one if key in common) for one in values]
        if len(set(orders)) > 1:
            yield f"order of the keys of {path or 'the state'}", _excerpts(orders)
    elif all(isinstance(one, list) for one in values):
        for index, items in enumerate(itertools.zip_longest(*values, fillvalue=_MISSING)):
            yield from _compare(f"{path}[{index}]", items)
    else:
        yield path or "the state", _excerpts(texts)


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


def _excerpt_start(values: Sequence[AnyStr]) -> int:
    common = os.path.commonprefix(values)  # noqa: RUF071 - not paths
    return max(0, len(common) - CONTEXT_LENGTH)
