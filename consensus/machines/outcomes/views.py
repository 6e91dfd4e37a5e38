"""Finds the views of tables in a result. They are evaluated as a part of their call."""

from __future__ import annotations

import gc
import types
from typing import Any, Final

from consensus.codec import SCALARS, Table
from consensus.codec.current import CURRENT
from consensus.codec.table.view import VIEW_CLASSES

DICT_VIEWS: Final[tuple[type, ...]] = (type({}.keys()), type({}.values()), type({}.items()))
"""In a command, a page is a ``dict``."""
_NOT_SEARCHED: Final = (type, types.ModuleType, types.FunctionType, types.GeneratorType, Table)


def views_in(result: Any, classes: tuple[type, ...] = VIEW_CLASSES) -> list[Any]:
    """Return the instances of some classes in a result; none unless the call has created a view."""
    running = CURRENT.get()
    if running is None or not running.has_views:
        return []
    found: list[Any] = []
    layer, seen = [result], {id(running.machine)}
    while layer:
        inner: list[Any] = []
        for each in layer:
            kind = type(each)
            if kind not in SCALARS and id(each) not in seen and not issubclass(kind, _NOT_SEARCHED):
                seen.add(id(each))
                (found if kind in classes else inner).append(each)
        layer = gc.get_referents(*inner)
    return found
