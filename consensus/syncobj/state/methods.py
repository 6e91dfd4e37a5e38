"""The replicated methods of a ``SyncObj`` and its consumers."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from consensus.runtime.annotations import members_of, signature_of
from consensus.syncobj.errors import SyncObjException

SHAPES_MAX: Final = 256
"""Combinations of argument count and keywords that a method remembers as valid."""


@attrs.define(eq=False)
class VersionedMethod:
    """One version of a method.

    Args:
        key: names it in the log: the number of its object, its name and its version.
        function: the method without its decorator.
    """

    key: str
    version: int
    owner: object
    function: Callable[..., Any]
    _valid_shapes: set[tuple[Any, ...]] = attrs.field(factory=set, init=False)

    def check_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        """Raise ``TypeError`` if the method does not take these arguments."""
        shape = (len(args), *kwargs)
        if shape in self._valid_shapes:
            return
        try:
            signature_of(self.function, follow_wrapped=False).bind(None, *args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.function.__qualname__}(): {error}") from None
        if len(self._valid_shapes) < SHAPES_MAX:
            self._valid_shapes.add(shape)


class VersionedMethods:
    """Finds the methods of ``objects``: a ``SyncObj``, followed by its consumers."""

    def __init__(self, objects: Sequence[object]) -> None:
        found = {}
        for number, owner in enumerate(objects):
            for call in members_of(type(owner)).values():
                if getattr(call, "replicated", None) is True:
                    name = f"{call.origName}_v{call.ver}"
                    found[call.ver, number, name] = getattr(type(owner), name, call)
        self.by_key: dict[str, VersionedMethod] = {}
        """In the order in which PySyncObj numbers the methods in its journal."""
        self._versions: dict[tuple[int, str], list[VersionedMethod]] = {}
        for (version, number, name), call in sorted(found.items()):
            owner = objects[number]
            method = VersionedMethod(f"{number}.{name}", version, owner, call.__wrapped__)
            self.by_key[method.key] = method
            self._versions.setdefault((id(owner), call.origName), []).insert(0, method)
        self.newest_version: int = max((version for version, _, _ in found), default=0)

    def select(self, owner: object, name: str, code_version: int) -> VersionedMethod:
        """Return the newest version of a method that ``code_version`` allows."""
        versions = self._versions[id(owner), name]
        for method in versions:
            if method.version <= code_version:
                return method
        raise SyncObjException(
            f"{name} needs code version {versions[-1].version}, and the cluster uses "
            f"{code_version}: call setCodeVersion first"
        )
