"""What a connection to the client port may do.

The TLS handshake decides the right of a connection. Each route and operation declares the right
that it needs with ``needs``. Without a declaration it needs ``Right.ADMIN``, so a new route is
closed to applications until somebody opens it.
"""

from __future__ import annotations

import asyncio
import enum
import functools
from collections.abc import Callable
from typing import Any, Final, cast
from urllib.parse import quote

from consensus.errors import PermissionDenied
from consensus.runtime.security.verification import VerifyingContext, has_outlived_certificate

SUBJECT_CHARACTERS_MAX: Final = 500


class Right(enum.IntEnum):
    """Each right includes those before it."""

    NONE = 0
    """Nothing. A port with a secret gives it to an identity that it does not recognize."""
    QUERY = 1
    """Queries, watches, events, health and status."""
    CALL = 2
    """Also the commands of machines and of consumers."""
    ADMIN = 3
    """Everything. The secret, a trusted certificate and an unprotected port give it."""


_NEEDED: Final = {
    Right.QUERY: "a credential, or the group's secret",
    Right.CALL: "a credential for calls, or the group's secret",
    Right.ADMIN: "the group's secret",
}
_ALLOWED: Final = {Right.NONE: "nothing", Right.QUERY: "only queries", Right.CALL: "only calls"}


class RestrictedContext(VerifyingContext):
    """A server's context that accepts only the holders of a credential with ``right``."""

    right: Right


def right_of(transport: asyncio.BaseTransport) -> Right:
    """Return the right of an accepted connection, whose handshake has ended."""
    session = transport.get_extra_info("ssl_object")
    if session is not None and has_outlived_certificate(session):
        return Right.NONE
    context = session.context if session is not None else None
    if isinstance(context, VerifyingContext) and not context.recognizes(session):
        return Right.NONE
    return context.right if isinstance(context, RestrictedContext) else Right.ADMIN


def identity_of(transport: asyncio.BaseTransport) -> dict[str, str]:
    """Return the log fields that say how an accepted connection was authenticated."""
    session = transport.get_extra_info("ssl_object")
    if session is None or not session.getpeercert(binary_form=True):
        return {"credential": "none"}
    if isinstance(context := session.context, RestrictedContext):
        return {"credential": "calls" if context.right is Right.CALL else "queries"}
    if getattr(context, "identity", None):
        return {"credential": "secret"}
    names = session.getpeercert().get("subject", ())
    subject = ",".join(f"{key}={_escaped(value)}" for name in names for key, value in name)
    if len(subject) > SUBJECT_CHARACTERS_MAX:  # the common name is usually at the end
        subject = f"...{subject[-SUBJECT_CHARACTERS_MAX:]}"
    return {"credential": "certificate", "subject": subject}


def _escaped(value: str) -> str:
    """Percent-encode what could forge a line, a field or a further part of the subject."""
    return "".join(
        each if each.isprintable() and each not in "%,='\"" else quote(each, errors="replace")
        for each in value
    )


def needs[Handler: Callable[..., Any]](right: Right, handler: Handler) -> Handler:
    """Return the handler of a route or operation, declared to need ``right``."""
    declared = functools.partial(handler)
    vars(declared)["needed_right"] = right
    return cast(Handler, declared)


def needed_by(handler: Callable[..., Any]) -> Right:
    """Return the right that a handler needs."""
    return getattr(handler, "needed_right", Right.ADMIN)


def require(needed: Right, held: Right, request: str) -> None:
    """Raise ``PermissionDenied`` unless ``held`` includes the right that ``request`` needs."""
    if held < needed:
        raise PermissionDenied(
            f"{request} needs {_NEEDED[needed]}; this client's credential allows {_ALLOWED[held]}"
        )
