"""Records a method call with its arguments and its result, for a check against a model."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import attrs

from chaos.history.format import PLAIN_JSON, READS, Operation
from chaos.history.values import as_json, exact_text
from chaos.mistakes import calling_line
from chaos.workloads.base import NotApplied, Process, WorkloadFailed
from consensus import CommandFailed, InvalidCommand, Refused
from consensus.client.wire import UnsupportedResult
from consensus.types import Applied

_RESERVED: Final = READS | {"cas", "compact"}
"""These values of ``Operation.f`` have a meaning that a command of the same name lacks."""


@attrs.frozen(slots=True)
class Call:
    """A call of a machine's method.

    Args:
        method: the method's name, or "machine.method" for a ``MachineSet``.
        arguments: its arguments by name, of any type that the machine supports.
        key: the key that the call operates on, for models with ``per_key``.
        reads: True for a query.
        encoded: the command or query in a plain state machine's own format. The machine receives
            these bytes instead of JSON, and the model still receives ``method`` and ``arguments``.
    """

    method: str = attrs.field(validator=attrs.validators.instance_of(str))
    arguments: Mapping[str, Any] = attrs.field(factory=dict)
    key: str = ""
    reads: bool = False
    encoded: bytes | None = attrs.field(default=None, kw_only=True)
    place: str = attrs.field(factory=calling_line, kw_only=True, eq=False, repr=False)
    """The file and the line that created the call, for messages."""

    @arguments.validator
    def _check_arguments(self, _: object, arguments: object) -> None:
        if not isinstance(arguments, Mapping):
            raise TypeError("the arguments of a Call are a dictionary, by the parameters' names")

    @encoded.validator
    def _check_encoded(self, _: object, encoded: object) -> None:
        if not isinstance(encoded, bytes | None):
            raise TypeError(f"encoded= of a Call must be bytes, not {type(encoded).__name__}")


async def record_call(
    process: Process[Any], call: Call, send: Callable[[], Awaitable[Any]]
) -> Operation:
    """Make and record a call.

    Args:
        send: sends the call, and returns its result or an ``Applied``. ``Refused`` and
            ``CommandFailed`` are results too. For other errors see ``Process.attempt``.

    Raises:
        WorkloadFailed: an argument has an unsupported type.
    """
    codec = process.types.codec_of(call.method)
    arguments = {name: as_json(value) for name, value in call.arguments.items()}
    request: dict[str, Any] = {"method": call.method, "args": arguments}
    if call.encoded is None and process.types.is_plain:
        request[PLAIN_JSON] = True
    try:
        if text := exact_text(dict(call.arguments), codec):
            request["values"] = text
    except TypeError as error:
        raise WorkloadFailed(f"{call.method} cannot be called: {error} (at {call.place})") from None

    async def store_result(operation: Operation) -> None:
        try:
            result = await send()
        except Refused as error:
            operation.output = {"refused": str(error)}
        except UnsupportedResult as error:
            operation.output = {"text": error.text}
        except CommandFailed as error:
            operation.output = {"failed": {"error": error.error, "message": error.message}}
            operation.traceback = "\n".join(getattr(error, "__notes__", ()))
        except InvalidCommand as error:
            raise NotApplied(f"{error} (at {call.place})") from None
        else:
            if isinstance(result, Applied):
                operation.revision = result.index
                result = result.result
            operation.output = as_json(result)
            with contextlib.suppress(TypeError):  # the model is then compared with ``output``
                operation.encoded_output = exact_text(result, codec)

    name = f"{call.method}()" if call.method in _RESERVED else call.method
    return await process.attempt(
        "read" if call.reads else name, str(call.key), store_result, input=request
    )
