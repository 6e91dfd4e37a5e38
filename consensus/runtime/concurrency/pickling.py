"""Explains why a client or a proxy cannot be sent to another process."""

from __future__ import annotations

from typing import NoReturn, Self


def cannot_pickle(what: str) -> TypeError:
    """Return the error for an object whose connections belong to this process."""
    return TypeError(
        f"cannot pickle {what}, because its connections belong to this process. Pass the "
        "endpoints instead, and create the client in the worker"
    )


class ProcessBound:
    """An object that cannot be pickled. Like a function, it is its own copy."""

    def __reduce__(self) -> NoReturn:
        raise cannot_pickle("a client or a proxy")

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, memo: object) -> Self:
        return self
