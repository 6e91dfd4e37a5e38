"""A quick search for values that cannot be stored, in a state of any size."""

from __future__ import annotations

from itertools import chain, islice
from typing import Any, Final

from consensus.machines.codec.batches import CONTAINERS, MAPPINGS
from consensus.machines.codec.errors import ENDLESS, ITEM, add_step, in_state
from consensus.machines.codec.levels import Level
from consensus.machines.codec.values import SCALARS, SETS, ValueCodec

_END_ITEMS: Final = 16
_OBJECTS_MAX: Final = 500
_DEPTH_MAX: Final = 50


def check_sample(state: Any, codec: ValueCodec, *, attributes: bool = True) -> None:
    """Check the last and the first items of the containers in each attribute.

    Raises:
        TypeError: one of them cannot be stored, even when all members are upgraded.
    """
    codec = codec.at_level(Level.TAGGED_2)
    named = attributes and isinstance(state, dict)
    for name, value in state.items() if named else [("", state)]:
        with in_state(f".{name}" if named else ""):
            _Sample(codec).check(value, ())


class _Sample:
    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec
        self._remaining = _OBJECTS_MAX

    def check(self, value: Any, outer: tuple[int, ...]) -> None:
        kind = self._codec.stored_type(type(value))
        if kind in SCALARS or kind in (bytes, bytearray):
            return
        if id(value) in outer:
            raise TypeError(ENDLESS)
        self._remaining -= 1
        if self._remaining < 0 or len(outer) > _DEPTH_MAX:
            return
        for step, item in self._items(value, kind):
            try:
                self.check(item, (*outer, id(value)))
            except TypeError as error:
                add_step(error, step)
                raise

    def _items(self, value: Any, kind: type) -> list[tuple[str, Any]]:
        if kind not in CONTAINERS:
            _, content = self._codec.split(value)
            if self._codec.is_record(kind):
                return [(f".{name}", item) for name, item in content.items()]
            return [("", content)]
        if hasattr(kind, "default_factory"):
            self._codec.factory_name(value)
        items = value.items() if kind in MAPPINGS else value
        ends = [] if kind in SETS else list(islice(reversed(items), _END_ITEMS))
        ends += islice(items, min(_END_ITEMS, len(items) - len(ends)))
        return [(ITEM, item) for item in (chain(*ends) if kind in MAPPINGS else ends)]
