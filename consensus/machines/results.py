"""Results of a machine's methods: copies of values, refusals and failures.

Results that stand for an error are equal on all members. Errors that may occur on one member only
have no result: they halt the member.
"""

from __future__ import annotations

import copy
import re
from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from typing import Any, Final

from consensus.errors import CommandFailed, Refused, StorageError
from consensus.machines.values import ValueCodec

MESSAGE_CHARACTERS_MAX: Final = 1000

_IMMUTABLE: Final = frozenset({bool, int, float, str, bytes, type(None)})
_ERRORS_OF_ONE_MEMBER: Final = (
    MemoryError,
    RecursionError,
    OSError,
    ImportError,
    SystemError,
    StorageError,
)
_STORAGE_MODULES: Final = frozenset({"lmdb", "sqlite3", "dbm"})
_ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+")
_FAILED: Final = "failed"
_ENCODED: Final = "$encoded"


class ErrorResult(dict[str, Any]):
    """A refusal or failure. The type distinguishes it from an equal result of a method."""


def copy_result(value: Any) -> Any:
    """Return a copy of ``value`` that shares no mutable object with the machine's state.

    Lists and dictionaries of immutable values are copied by ``list.copy`` and ``dict.copy``.
    """
    if type(value) in _IMMUTABLE:
        return value
    try:
        return _copy_containers(value)
    except RecursionError:  # a list that contains itself, or that nests very deep
        return _copy_object(value)


def _copy_containers(value: Any) -> Any:
    kind = type(value)
    if kind in _IMMUTABLE:
        return value
    if kind is dict:
        if _IMMUTABLE.issuperset(map(type, value.values())):
            return value.copy()
        return {key: _copy_containers(item) for key, item in value.items()}
    if kind is list:
        if _IMMUTABLE.issuperset(map(type, value)):
            return value.copy()
        return [_copy_containers(item) for item in value]
    return _copy_object(value)


def _copy_object(value: Any) -> Any:
    try:
        return copy.deepcopy(value)
    except Exception:
        if isinstance(value, KeysView):
            return dict.fromkeys(value).keys()
        if isinstance(value, ItemsView):
            return {key: _copy_containers(item) for key, item in value}.items()
        if isinstance(value, ValuesView):
            return dict(enumerate(map(_copy_containers, value))).values()
        if isinstance(value, Iterator):
            return iter([_copy_containers(item) for item in value])
        return value  # it cannot be copied, like a lock or a file, so it is not part of the state


def depends_on_member(error: BaseException) -> bool:
    """Return whether an error, or one of its causes, may occur on one member only."""
    cause: BaseException | None = error
    while cause is not None:
        modules = {kind.__module__.partition(".")[0] for kind in type(cause).__mro__}
        if isinstance(cause, _ERRORS_OF_ONE_MEMBER) or modules & _STORAGE_MODULES:
            return True
        cause = cause.__cause__ or cause.__context__
    return False


def refusal_result(reason: str) -> dict[str, str]:
    """Return the result of a refused command."""
    return ErrorResult(refused=reason)


def failure_result(error: BaseException) -> dict[str, Any]:
    """Return the result of a command that raised ``error``, without memory addresses."""
    try:
        message = _ADDRESS.sub("", str(error))[:MESSAGE_CHARACTERS_MAX]
    except Exception:  # its __str__ fails
        message = ""
    return ErrorResult({_FAILED: {"error": type(error).__name__, "message": message}})


def is_failure(result: Any) -> bool:
    """Return whether a result is one of ``failure_result``."""
    if not isinstance(result, dict) or result.keys() != {_FAILED}:
        return False
    failure = result[_FAILED]
    return isinstance(failure, dict) and failure.keys() == {"error", "message"}


def raise_failure(result: Any) -> None:
    """Raise ``CommandFailed`` if a result is one of ``failure_result``."""
    if is_failure(result):
        raise CommandFailed(result[_FAILED]["error"], result[_FAILED]["message"])


def raise_error(result: Any) -> None:
    """Raise ``Refused`` or ``CommandFailed`` if a result stands for one of them."""
    raise_failure(result)
    if isinstance(result, dict) and result.keys() == {"refused"}:
        raise Refused(result["refused"])


def encoded_result(value: Any, codec: ValueCodec) -> dict[str, Any]:
    """Return a result as text, in which it keeps its types through HTTP and sessions."""
    try:
        return {_ENCODED: codec.dumps(value)}
    except (TypeError, ValueError) as error:
        return failure_result(
            TypeError(f"the method ran, but its result is not supported: {error}")
        )


def decode_result(result: Any, codec: ValueCodec) -> Any:
    """Return the value of an ``encoded_result``, or raise the error for which ``result`` stands."""
    if isinstance(result, dict) and result.keys() == {_ENCODED}:
        return codec.loads(result[_ENCODED])
    raise_error(result)
    return result


def without_message(failure: dict[str, Any]) -> dict[str, Any]:
    """Return a failure as it may be kept in replicated state.

    Messages may differ between members: those of Python change with its version.
    """
    return {_FAILED: {"error": failure[_FAILED]["error"], "message": ""}}
