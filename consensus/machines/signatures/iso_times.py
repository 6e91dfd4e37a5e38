"""Reads dates and times of ISO 8601, and refuses the texts that ``fromisoformat`` misreads.

Python takes "12.30" for 0.3 seconds after noon, and a count of milliseconds for a date and a time.
"""

from __future__ import annotations

import re
from datetime import date, datetime, time
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consensus.runtime import zones

TOO_PRECISE: Final = "it is more precise than a microsecond; round it"

_DATE: Final = r"\d{4}-?(\d\d-?\d\d|W\d\d(-?\d)?)"
_CLOCK: Final = r"\d\d(:?\d\d(:?\d\d([.,]\d+)?)?)?"
_TIME: Final = rf"{_CLOCK}( ?(Z|[+-]{_CLOCK}))?"
_NO_LOCAL_OFFSET: Final = ("Z", "-00:00")
"""By RFC 9557 these give only the moment, so they contradict no zone."""


def parse_date(text: str) -> date:
    """Return a date, or raise ``ValueError``."""
    _check_form(text, _DATE, "2027-03-01")
    return date.fromisoformat(text)


def parse_time(text: str) -> time:
    """Return a time of day, or raise ``ValueError``."""
    _check_form(text, f"T?{_TIME}", "12:30")
    return time.fromisoformat(text)


def parse_datetime(text: str) -> datetime:
    """Return a datetime, or raise ``ValueError``. A zone may follow in brackets (RFC 9557)."""
    local, _, name = text.removesuffix("]").partition("[")
    _check_form(local, rf"{_DATE}([^\d.+]{_TIME})?", "2027-03-01T12:30")
    value = datetime.fromisoformat(local)
    if not name:
        return value
    zone = parse_zone(name)
    if value.tzinfo is None:
        return value.replace(tzinfo=zone)
    offsets = [value.replace(tzinfo=zone, fold=fold).utcoffset() for fold in (0, 1)]
    if value.utcoffset() in offsets or local.endswith(_NO_LOCAL_OFFSET):
        return value.astimezone(zone)
    raise ValueError(f"{name} has another offset at that time; omit the offset, or correct it")


def parse_zone(name: str) -> ZoneInfo:
    """Return a time zone, or raise ``ValueError``."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, OSError:
        raise ValueError(f"the time zone is unknown; correct its name, or {zones.REMEDY}") from None


def _check_form(text: str, pattern: str, example: str) -> None:
    if not re.fullmatch(pattern, text):
        raise ValueError(f"write it as in {example}")
    if re.search(r"[.,]\d{6}0*[1-9]", text):
        raise ValueError(TOO_PRECISE)
