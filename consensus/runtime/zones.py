"""Tells a time zone that this host lacks from a name that no host knows.

The first is an error of the host, about which the members must vote. The second is an error of the
caller, and must not make a group wait for a member that is down.
"""

from __future__ import annotations

import errno
import functools
import re
import traceback
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

REMEDY: Final = "install or update the package tzdata"

_NAME_IN_ERROR: Final = re.compile(r"No time zone found with key (?:posix/|right/)?(.*)", re.DOTALL)
_BAD_PATH_ERRNOS: Final = (errno.EISDIR, errno.ENOTDIR, errno.ENAMETOOLONG)


class MissingZone(TypeError):
    """An encoded value has a zone that its writer knew. The codec shows texts of ``TypeError``."""


def decode_zone(name: str) -> ZoneInfo:
    """Return the zone of an encoded value, or raise ``MissingZone``."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError as error:
        raise MissingZone(f"this host lacks its time zone; {REMEDY}") from error


def lacks_zone(error: BaseException) -> bool:
    """Return whether an error, or one of its causes, is about a zone that other hosts may know."""
    seen = set()
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        if isinstance(cause, MissingZone):
            return True
        if isinstance(cause, ZoneInfoNotFoundError) and cause.args:
            match = _NAME_IN_ERROR.fullmatch(str(cause.args[0]))
            if match and _may_exist(match[1]):
                return True
        cause = cause.__cause__ or cause.__context__
    return False


def is_unknown_name(error: BaseException) -> bool:
    """Return whether ``ZoneInfo`` has found no zone. For "Europe" it raises an ``OSError``."""
    if isinstance(error, OSError) and error.errno in _BAD_PATH_ERRNOS:
        frames = traceback.walk_tb(error.__traceback__)
        return any(frame.f_globals.get("__package__") == "zoneinfo" for frame, _ in frames)
    return isinstance(error, ZoneInfoNotFoundError)


def _may_exist(name: str) -> bool:
    try:
        return name in _iana_names()
    except ImportError, OSError:  # without the list, only the other members can tell
        return True


@functools.cache
def _iana_names() -> frozenset[str]:
    """Return the names that tzdata lists, also if the package cannot be imported."""
    from importlib import metadata

    return frozenset(
        metadata.distribution("tzdata").locate_file("tzdata/zones").read_text().split()
    )
