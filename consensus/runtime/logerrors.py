"""Decides which part of an exception's message a log can show.

A message may quote arguments or stored values, so the default is to show only the type. Operators
still need the reason and the path or address of an error of the host, such as a full disk.
"""

from __future__ import annotations

import errno
import os
import sys
import traceback
from typing import Final

from consensus.errors import (
    CommandTooLarge,
    ConfigError,
    PermissionDenied,
    Refused,
    Stopped,
    StorageError,
)
from consensus.runtime.reasons import limit_of

RELATED_DEPTH_MAX: Final = 10
"""The longest chain of causes that is followed. A chain can be a cycle."""

OWN_PACKAGES: Final = frozenset({"consensus", "statemachines", "kvstore", "chaos"})
_LIBRARIES: Final = OWN_PACKAGES | sys.stdlib_module_names | {"uvloop", "pysyncobj"}
_OF_THE_HOST: Final = (OSError, ImportError, StorageError, ConfigError)
_OF_A_CALLER: Final = (CommandTooLarge, PermissionDenied, Stopped)
"""Raftyard's own messages of these classes have no user data, even if a member has sent them."""


def loggable[E: BaseException](error: E, text: str = "") -> E:
    """Return an error whose advice a log will show, even if it has passed through the program.

    ``text`` replaces a message that may quote the user's data.
    """
    vars(error)["_raftyard_advice"] = text or str(error)
    return error


def loggable_summary(error: BaseException) -> str:
    """Return the type of an exception, and as much of its reason as cannot be user data.

    The message is kept if the error has a true attribute ``is_loggable``, or if it is an error of
    the host that has passed no code of the program, whose file names may be arguments. See
    also ``loggable``.
    """
    kind, packages = type(error), {*_packages_of(error)}
    is_own = not OWN_PACKAGES.isdisjoint(_packages_of(error)[-1:])
    is_internal = packages <= _LIBRARIES and not packages.isdisjoint(OWN_PACKAGES)
    is_of_host = isinstance(error, _OF_THE_HOST) or kind.__module__ == "lmdb"
    if advice := vars(error).get("_raftyard_advice"):
        reason = advice
    elif is_own and kind in _OF_A_CALLER:
        reason = str(error)
    elif getattr(error, "is_loggable", False) or (is_internal and is_of_host):
        reason = without_program_messages(error)
    elif kind is Refused:
        reason = limit_of(error)
    elif isinstance(error, OSError) and kind.__module__ == "builtins":  # ssl has its own numbers
        number = error.errno
        reason = os.strerror(number) if type(number) is int and number in errno.errorcode else ""
    elif isinstance(error, ModuleNotFoundError):
        reason = error.name or ""
    else:
        reason = getattr(error, "sqlite_errorname", "")
    return f"{kind.__name__}: {reason}" if reason else kind.__name__


def has_passed_program(error: BaseException) -> bool:
    """Return whether an error's traceback has code of the program, which may have raised it."""
    return not _LIBRARIES.issuperset(_packages_of(error))


def without_program_messages(error: BaseException) -> str:
    """Return an error's message, in which each ``TypeError`` of the program is only a place.

    The codec reports an unsupported value as a ``TypeError``, and quotes such errors in its own.
    A hook such as ``__getstate__`` can raise the same class with a stored value in its message.
    """
    text = str(error)
    for _ in range(RELATED_DEPTH_MAX):
        is_of_program = not _LIBRARIES.issuperset(_packages_of(error)[-1:])
        if isinstance(error, TypeError) and is_of_program and str(error):
            *_, (frame, line) = traceback.walk_tb(error.__traceback__)
            text = text.replace(str(error), f"an error at {frame.f_code.co_filename}:{line}")
        if (cause := error.__cause__ or error.__context__) is None:
            break
        error = cause
    return text


def _packages_of(error: BaseException) -> list[str]:
    """Return the top-level package of each frame in a traceback."""
    frames = traceback.walk_tb(error.__traceback__)
    return [str(frame.f_globals.get("__name__")).partition(".")[0] for frame, _ in frames]
