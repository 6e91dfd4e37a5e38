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
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from chaos.mistakes import describe_error
from consensus import ConfigError, MethodMachine, StateMachine
from consensus.codec import ValueCodec
from consensus.hosting.deployment.loading import load_machine
from consensus.machines.adapter import adapter_of
from consensus.machines.machine_set import MachineSet
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.wrapped import is_plain

_BUILT_IN: Final = ValueCodec()


@contextlib.contextmanager
def sample_machine(name: str) -> Iterator[StateMachine]:
    """Create "module:Machine" in a temporary directory, and open and close it as a node would.

    Raises:
        ConfigError: it cannot be imported or created, or its ``open_storage`` or ``close`` failed.
    """
    with tempfile.TemporaryDirectory() as parent:
        machine = load_machine(name, Path(parent, "machine"))
        try:
            for part in _parts_of(machine).values():
                adapter_of(part).open_storage(Path(tempfile.mkdtemp(dir=parent)))
        except Exception as error:
            with contextlib.suppress(Exception):  # the first error is the cause
                machine.close()
            raise ConfigError(f"open_storage of {name} raised {describe_error(error)}") from None
        try:
            yield machine
        finally:
            try:
                machine.close()
            except Exception as error:
                raise ConfigError(f"close of {name} raised {describe_error(error)}") from None


def _parts_of(machine: StateMachine) -> Mapping[str, StateMachine]:
    return machine.machines if isinstance(machine, MachineSet) else {"": machine}


class MachineTypes:
    """The methods and classes of the tested machine, which is imported at the first use.

    Args:
        machine: "module:Machine"; "" if only the built-in types are known.
    """

    def __init__(self, machine: str = "") -> None:
        self._machine = machine

    @functools.cached_property
    def _parts(self) -> Mapping[str, StateMachine]:
        if not self._machine:
            return {}
        with sample_machine(self._machine) as machine:
            return _parts_of(machine)

    @functools.cached_property
    def _tables(self) -> dict[str, MethodTable]:
        parts = self._parts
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

    @functools.cached_property
    def is_plain(self) -> bool:
        """Whether the tested machine is known, and neither is nor contains a ``MethodMachine``."""
        return bool(self._parts) and all(map(is_plain, self._parts.values()))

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
