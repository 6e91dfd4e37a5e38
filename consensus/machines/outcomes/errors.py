"""How a failed command reaches the vote and its caller. Plain machines load this too."""

from __future__ import annotations

from typing import Any, Final

from consensus.runtime import zones

EXCEPTION_KEY: Final = "$exception"
FAILED_KEY: Final = "failed"


class UncertainFailure(Exception):
    """A command has raised ``error``, whose origin is uncertain; ``result`` is for its caller."""

    def __init__(self, error: BaseException, result: Any) -> None:
        super().__init__(type(error).__name__)
        self.error = error
        self.result = result
        self.cause = type(error).__name__
        if zones.lacks_zone(error):
            self.cause = f"an unknown time zone ({zones.REMEDY})"


class ErrorResult(dict[str, Any]):
    """A refusal or failure. The type distinguishes it from an equal result of a method."""

    exception: dict[str, Any] | None = None
    """See ``describe_exception``. It is not a key, because programs compare the keys."""
    traceback = ""
    """Where the method has raised. It is sent to the caller, and is never stored."""
    is_invalid_call = False
    """Whether a query was refused because it matches no method."""


def portable(result: Any) -> Any:
    """Return a result whose JSON includes the class and the arguments of its exception."""
    if type(result) is ErrorResult and result.exception:
        extended = ErrorResult({**result, EXCEPTION_KEY: result.exception})
        extended.traceback = result.traceback
        return extended
    return result


def without_message(failure: dict[str, Any]) -> dict[str, Any]:
    """Return a failure as it may be kept in replicated state.

    Messages may differ between members: those of Python change with its version.
    """
    return {FAILED_KEY: {"error": failure[FAILED_KEY]["error"], "message": ""}}
