"""Types that the program has registered."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeVar

from consensus.machines.codec.conversions import CONVERSIONS
from consensus.machines.codec.records import content_of, instance_of, layout_of

T = TypeVar("T")


class Registration(NamedTuple):
    """The arguments of ``register_type``."""

    kind: type
    name: str
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]

    def content_of(self, value: Any) -> Any:
        """Return ``encode(value)``; raise ``TypeError`` if that fails."""
        try:
            content = self.encode(value)
            if self.kind not in _decoded_once:  # otherwise the next restart would find the mistake
                decoded = type(self.decode(self.encode(value)))
            else:
                decoded = self.kind
        except (MemoryError, RecursionError):
            raise
        except Exception as error:
            raise TypeError(
                f"a function that is registered for {self.name} raised {type(error).__name__}"
            ) from error
        if type(content) is self.kind or decoded is not self.kind:
            raise TypeError(
                f"encode must turn a {self.name} into other types, and decode must turn them back"
            )
        _decoded_once.add(self.kind)
        return content


BY_TYPE: Final[dict[type, Registration]] = {}
BY_NAME: Final[dict[str, Registration]] = {}
_decoded_once: Final[set[type]] = set()


def register_type(
    kind: type[T],
    encode: Callable[[T], Any] | None = None,
    decode: Callable[[Any], T] | None = None,
    *,
    name: str | None = None,
) -> type[T]:
    """Allow instances of a class in the state, arguments and results of all machines.

    Call it in the machine's module, so that all members and clients run it::

        register_type(Fraction, str, Fraction)

        @register_type          # stored by its attributes
        class Account: ...

    Args:
        kind: the class. Subclasses are registered separately.
        encode: returns a value of supported types, the same on every member.
        decode: returns the object for that value, without changing the value.
        name: the name in stored data; by default that of the class.

    Raises:
        TypeError: the class needs both functions, is built in, or its name is taken.
    """
    if not isinstance(kind, type):
        raise TypeError(f"register_type expects a class, not a {type(kind).__name__}")
    name = name or kind.__name__
    if kind in CONVERSIONS or kind in (bool, float, str, list, type(None)):
        raise TypeError(f"{kind.__name__} is supported without registration")
    if not re.fullmatch(r"[\w.\[\]-]+", name):
        raise TypeError(f"the name {name!r} must consist of letters, digits, '_', '-' and '.'")
    if name in BY_NAME and not _is_same_definition(BY_NAME[name].kind, kind):
        raise TypeError(f"another class is registered as {name}: pass name=...")
    if encode is None and decode is None:
        layout_of(kind)  # refuses classes that have more than attributes
        registration = Registration(
            kind, name, content_of, lambda content: instance_of(kind, content)
        )
    elif callable(encode) and callable(decode):
        registration = Registration(kind, name, encode, decode)
    else:
        raise TypeError("register_type needs both functions, encode and decode, or neither")
    BY_TYPE[kind] = BY_NAME[name] = registration
    _decoded_once.discard(kind)
    return kind


def _is_same_definition(first: type, second: type) -> bool:
    """Return whether two classes result from running one module twice."""
    modules = {first.__module__, second.__module__} - {"__main__", "__mp_main__"}
    return first.__qualname__ == second.__qualname__ and len(modules) <= 1
