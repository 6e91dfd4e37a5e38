"""Shortens a report by replacing the parts that its receiver already has with their digests.

The parts are the program, and each item of ``hashes`` and ``timers``. They make up nearly all of a
report, and most of them are in the same member's previous report or in those of other members.

A digest covers the exact JSON, so an expanded report equals the whole one. That includes the order
of keys, which matters for a program's machines and for the fields of a class.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Any, Final

_LISTS: Final = ("hashes", "timers")


class ReportParts:
    """The parts of the reports in one table. A part must never be modified in place."""

    def __init__(self) -> None:
        self.by_digest: dict[str, Any] = {}
        self._by_id: dict[int, tuple[str, Any]] = {}
        """The digest of each part, and the part itself, so that its ``id`` is not reused."""

    def update(self, reports: Iterable[Mapping[str, Any]]) -> None:
        """Index the parts of these reports, and forget all others."""
        previous, self._by_id = self._by_id, {}
        for report in reports:
            for part in (report["program"], *(it for key in _LISTS for it in report.get(key, ()))):
                self._by_id[id(part)] = previous.get(id(part)) or (_digest(part), part)
        self.by_digest = dict(self._by_id.values())

    def shorten(self, report: Mapping[str, Any], known: Container[str]) -> dict[str, Any]:
        """Return a copy of an indexed report, for a receiver that has the ``known`` digests."""

        def shortened(part: Any) -> Any:
            digest, _ = self._by_id[id(part)]
            return digest if digest in known else part

        return _convert(report, shortened)

    def expand(self, report: Mapping[str, Any]) -> dict[str, Any] | None:
        """Return the whole report, or None if one of its digests is unknown."""
        try:
            return _convert(report, lambda it: self.by_digest[it] if type(it) is str else it)
        except KeyError:
            return None


def _convert(report: Mapping[str, Any], convert: Callable[[Any], Any]) -> dict[str, Any]:
    lists = {key: [*map(convert, report[key])] for key in _LISTS if key in report}
    return {**report, "program": convert(report["program"]), **lists}


def _digest(part: Any) -> str:
    return hashlib.sha256(json.dumps(part).encode()).hexdigest()[:16]
