"""Arguments and results of method calls in a history.

Each value is recorded as JSON, or as ``{"text": repr(value)}`` if JSON cannot hold it. Reports and
checkers can read that form without the user's classes. If it loses information, the history also
has the text of the library's codec, from which a model gets the original value.
"""

from __future__ import annotations

import contextlib
import functools
import json
import tempfile
from pathlib import Path
from typing import Any, Final

from consensus import MethodMachine
from consensus.codec import ValueCodec
from consensus.hosting.program.loading import load_machine
from consensus.machines.calls.signatures import MethodTable
from consensus.machines.machine_set import MachineSet

_BUILT_IN: Final = ValueCodec()


class MachineTypes:
    """The methods and classes of the tested machine, which is imported at the first use.

    Args:
        machine: "module:Machine"; "" if only the built-in types are known.
    """

    def __init__(self, machine: str = "") -> None:
        self._machine = machine

    @functools.cached_property
    def _tables(self) -> dict[str, MethodTable]:
        if not self._machine:
            return {}
        with tempfile.TemporaryDirectory() as directory:
            machine = load_machine(self._machine, Path(directory))
            machine.close()
        parts = machine.machines if isinstance(machine, MachineSet) else {"": machine}
        tables = {
            name: type(part)._raftyard_methods
            for name, part in parts.items()
            if isinstance(part, MethodMachine)
        }
        if len(parts) == len(tables) == 1:
            tables[""] = next(iter(tables.values()))
        return tables

    def table_of(self, method: str) -> MethodTable | None:
        """Return the methods of the machine that "method" or "machine.method" refers to."""
        return self._tables.get(method.rpartition(".")[0])

    def codec_of(self, method: str) -> ValueCodec:
        """Return the codec for the arguments and the result of a method."""
        table = self.table_of(method)
        return _BUILT_IN if table is None else table.codec


def as_json(value: Any) -> Any:
    """Return a value as it comes back from JSON, or as ``{"text": repr(value)}``."""
    with contextlib.suppress(TypeError, ValueError):
        return json.loads(json.dumps(value))
    try:
        return {"text": repr(value)}
    except ValueError:
        return {"text": "a value with an integer of thousands of digits"}


def exact_text(value: Any, codec: ValueCodec) -> str:
    """Return the codec's text of a value, or "" if ``as_json`` keeps the value as it is.

    Raises:
        TypeError: the codec does not support the value.
    """
    text = codec.dumps(value)
    return text if '{"$":' in text or "NaN" in text else ""


def as_python(recorded: Any) -> str:
    """Return a result of ``as_json`` as Python prints the original value."""
    is_text = isinstance(recorded, dict) and recorded.keys() == {"text"}
    return str(recorded["text"]) if is_text else repr(recorded)
