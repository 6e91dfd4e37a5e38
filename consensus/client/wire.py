"""Calls, results and errors as JSON, for the HTTP API (docs/library/HTTP.md) and for frames."""

from __future__ import annotations

import asyncio
import base64
import binascii
import contextlib
import json
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

import attrs

from consensus import errors
from consensus.codec import InvalidValue, ValueCodec
from consensus.codec.pieces import dumps_in_pieces
from consensus.errors import (
    CommandFailed,
    ConsensusError,
    EventsCompacted,
    Halted,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    Stopped,
)
from consensus.machines.outcomes.results import (
    EncodedResult,
    ErrorResult,
    failure_result,
    message_of,
    with_traceback,
)
from consensus.machines.signatures.encoding import encode_call
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S
from consensus.types import (
    AddMember,
    Consistency,
    MemberChange,
    PromoteMember,
    RemoveMember,
    UpdateMember,
)

REQUEST_BYTES_MAX: Final = 24 * 1024 * 1024
"""Largest request body: the longest command of an engine in base64."""

TIMEOUT_S_MAX: Final = 60.0
"""The longest timeout of a call over HTTP."""

RESPONSE_MARGIN_S: Final = 1.0
"""Seconds that a response may arrive after the timeout of its request, so that the server can
report the timeout itself. Otherwise the outcome would be unknown."""

APPLIED: Final = "applied"
ANSWERED: Final = "answered"
CHANGED: Final = "changed"
BAD_REQUEST: Final = "bad_request"

_CHANGES: Final[dict[str, type[MemberChange]]] = {
    "add": AddMember,
    "promote": PromoteMember,
    "update": UpdateMember,
    "remove": RemoveMember,
}

_ERRORS: Final[tuple[tuple[type[ConsensusError], str, HTTPStatus], ...]] = (
    (NotLeader, "not_leader", HTTPStatus.SERVICE_UNAVAILABLE),
    (QueueFull, "queue_full", HTTPStatus.TOO_MANY_REQUESTS),
    (ProposalDropped, "dropped", HTTPStatus.SERVICE_UNAVAILABLE),
    (OutcomeUnknown, "unknown", HTTPStatus.GATEWAY_TIMEOUT),
    (ReadFailed, "read_failed", HTTPStatus.SERVICE_UNAVAILABLE),
    (Halted, "halted", HTTPStatus.SERVICE_UNAVAILABLE),
    (Stopped, "stopped", HTTPStatus.SERVICE_UNAVAILABLE),
)


class BadRequest(ConsensusError):
    """The request is invalid on every member. The message says why."""

    _failed: dict[str, str] | None = None
    """The class and the message of the exception, if a query has raised one."""


class InvalidCommand(errors.InvalidCommand, BadRequest):
    """A member has refused an invalid call."""


class CommandTooLarge(errors.CommandTooLarge, BadRequest):
    """A command exceeds the limit of the member or of the protocol."""


class UnsupportedResult(CommandFailed):
    """The call ran, but its result cannot be sent to a client; ``text`` is its ``repr``."""

    def __init__(self, text: str) -> None:
        super().__init__(
            "TypeError",
            f"the call ran, but its result has a type that is not built in: {text:.200}. "
            "Use proxy() for the classes of a machine",
        )
        self.text = text


_BAD_REQUESTS: Final[dict[type[ConsensusError], type[ConsensusError]]] = {
    errors.InvalidCommand: InvalidCommand,
    errors.CommandTooLarge: CommandTooLarge,
    EventsCompacted: EventsCompacted,
    errors.PermissionDenied: errors.PermissionDenied,
    errors.IdempotencyKeyReused: errors.IdempotencyKeyReused,
}
"""Errors of a node that keep their class, with the class that a client raises."""

_CODEC: Final = ValueCodec()
_ENCODERS: Final = {False: json.JSONEncoder(allow_nan=False), True: json.JSONEncoder()}
_VALUE: Final = "$value"


def encode_error(error: ConsensusError) -> tuple[HTTPStatus, dict[str, Any]]:
    """Return the HTTP status and response of an error."""
    for kind, outcome, status in _ERRORS:
        if isinstance(error, kind):
            response: dict[str, Any] = {"outcome": outcome, "message": message_of(error)}
            if isinstance(error, NotLeader):
                response["leader"] = error.leader
            elif isinstance(error, OutcomeUnknown) and error.committed:
                response["committed"] = True
            return status, response
    response = {"outcome": BAD_REQUEST, "message": message_of(error)}
    for kind in _BAD_REQUESTS:
        if isinstance(error, kind):
            response["error"] = kind.__name__
    if isinstance(error, errors.IdempotencyKeyReused):
        return HTTPStatus.UNPROCESSABLE_ENTITY, response
    is_denied = isinstance(error, errors.PermissionDenied)
    return HTTPStatus.FORBIDDEN if is_denied else HTTPStatus.BAD_REQUEST, response


def encode_failure(error: BaseException) -> dict[str, Any]:
    """Return the response to a query whose method has raised ``error``."""
    message = f"{type(error).__name__}: {message_of(error)}"
    return {"outcome": BAD_REQUEST, "message": message, **failure_result(error)}


def raise_if_interrupted(error: BaseException) -> None:
    """Raise ``error`` if it ends the task of a request, and thus does not come from a query."""
    if isinstance(error, GeneratorExit):
        raise error
    task = asyncio.current_task()
    if isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling():
        raise error


def decode_error(response: dict[str, Any]) -> ConsensusError:
    """Return the error of a response; ``OutcomeUnknown`` if this release does not know it."""
    outcome, message = response.get("outcome"), str(response.get("message", ""))
    if outcome == "not_leader":
        return NotLeader(response.get("leader"), message)
    if outcome == BAD_REQUEST:
        return _decode_refusal(response, message)
    for kind, known, _ in _ERRORS:
        if outcome == known:
            error = kind(message)
            if isinstance(error, OutcomeUnknown):
                error.committed = response.get("committed") is True
            return error
    return OutcomeUnknown(f"the server answered {response!r}")


def _decode_refusal(response: dict[str, Any], message: str) -> ConsensusError:
    classes = {kind.__name__: raised for kind, raised in _BAD_REQUESTS.items()}
    error = classes.get(str(response.get("error")), BadRequest)(message)
    if isinstance(error, BadRequest):
        error._failed = response.get("failed")
    return error


def client_error(response: dict[str, Any], *, write: bool) -> ConsensusError:
    """Return the error of a response. If another member could answer, it is one that is retried."""
    error = decode_error(response)
    retried = ProposalDropped if write else ReadFailed
    if isinstance(error, ProposalDropped | ReadFailed | Halted | Stopped):
        return error if isinstance(error, retried) else retried(str(error))
    return error


def encode_result(result: Any, *, allow_nan: bool = True) -> Any:
    """Return a result as JSON.

    Bytes become ``{"base64": ...}``. Other values that JSON lacks become ``{"text": <their repr>,
    "$value": <their text with tagged types, or null>}``. With ``allow_nan``, infinite numbers
    and NaN stay as they are; Python reads them, but they are not JSON.
    """
    if type(result) is EncodedResult:
        return result
    if type(result) is ErrorResult:
        result = with_traceback(result)
    if isinstance(result, bytes | bytearray):
        return {"base64": base64.b64encode(result).decode()}
    if not (isinstance(result, dict) and result.keys() in ({"base64"}, {"text", _VALUE})):
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            dumps_in_pieces(result, _ENCODERS[allow_nan])
            return result
    encoded = {"text": f"{type(result).__name__}: it cannot be written as text", _VALUE: None}
    with contextlib.suppress(Exception):  # a number with thousands of digits, any ``__repr__``
        encoded["text"] = repr(result)
        encoded[_VALUE] = _CODEC.dumps(result)
    return encoded


def decode_result(result: Any) -> Any:
    """Return the value of a result of ``encode_result``.

    Raises:
        UnsupportedResult: the member could not encode it.
    """
    if isinstance(result, dict):
        if "base64" in result and len(result) == 1:
            return base64.b64decode(result["base64"])
        if _VALUE in result and result.keys() == {"text", _VALUE}:
            try:
                return _CODEC.loads(result[_VALUE] or "")
            except ValueError, InvalidValue:
                raise UnsupportedResult(result["text"]) from None
    return result


def encode_command(command: bytes) -> dict[str, Any]:
    """Return the request body of a command or query."""
    return {"command": base64.b64encode(command).decode()}


def decode_command(request: Any) -> bytes:
    """Return the command or query in a request body.

    Raises:
        BadRequest: it contains none.
    """
    if isinstance(request.get("command"), str):
        try:
            return base64.b64decode(request["command"], validate=True)
        except binascii.Error as error:
            raise BadRequest(f"'command' is not base64: {error}") from None
    method, arguments = request.get("method"), request.get("args", {})
    if isinstance(method, str) and isinstance(arguments, dict):
        return encode_call(method, arguments)
    raise BadRequest("the body must have 'command' (base64), or 'method' and 'args'")


def decode_consistency(request: dict[str, Any]) -> Consistency:
    """Return the consistency in a request body; raise ``BadRequest`` if it is unknown."""
    try:
        return Consistency(request.get("consistency", Consistency.LINEARIZABLE.value))
    except ValueError:
        names = ", ".join(known.value for known in Consistency)
        raise BadRequest(f"'consistency' must be one of: {names}") from None


def decode_timeout_s(request: dict[str, Any], limit_s: float = TIMEOUT_S_MAX) -> float:
    """Return the timeout in a request body; raise ``BadRequest`` if it is invalid."""
    timeout_s = request.get("timeout_s", PROPOSE_TIMEOUT_S)
    if not isinstance(timeout_s, int | float) or not 0 < timeout_s <= limit_s:
        raise BadRequest(f"'timeout_s' must be a number of seconds, at most {limit_s:g}")
    return float(timeout_s)


def encode_changes(changes: Sequence[MemberChange]) -> dict[str, Any]:
    """Return the request body of membership changes, without their ``context``."""
    names = {kind: name for name, kind in _CHANGES.items()}
    encoded = [{"change": names[type(change)], **attrs.asdict(change)} for change in changes]
    for change in encoded:
        change.pop("context", None)
    return {"changes": encoded}


def decode_changes(request: Any) -> list[MemberChange]:
    """Return the membership changes in a request body.

    Raises:
        BadRequest: it contains none, or one is malformed.
    """
    changes = request.get("changes") if isinstance(request, dict) else None
    if not isinstance(changes, list) or not changes:
        raise BadRequest("the body must have 'changes', a list")
    return [_decode_change(change) for change in changes]


def _decode_change(change: Any) -> MemberChange:
    values = dict(change) if isinstance(change, dict) else {}
    kind = _CHANGES.get(str(values.pop("change", "")))
    if kind is None:
        raise BadRequest(f"'change' must be one of: {', '.join(_CHANGES)}")
    fields = {field.name: field for field in attrs.fields(kind) if field.name != "context"}
    for name, field in fields.items():
        value = values.get(name, field.default)
        if not isinstance(value, bool if name == "learner" else str) or value == "":
            raise BadRequest(f"{kind.__name__} needs {name!r}")
    if unknown := values.keys() - fields.keys():
        raise BadRequest(f"{kind.__name__} has no {', '.join(map(repr, sorted(unknown)))}")
    return kind(**values)
