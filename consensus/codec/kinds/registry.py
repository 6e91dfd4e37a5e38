"""Types that the program has registered."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

from consensus.codec.kinds.conversions import CONVERSIONS, FIXED_TYPES
from consensus.codec.kinds.forms import Form, object_form, record_form
from consensus.codec.kinds.models import is_struct
from consensus.codec.kinds.records import is_value_class, layout_of
from consensus.codec.table.mapping import Table

BY_TYPE: Final[dict[type, Form]] = {}
BY_NAME: Final[dict[str, type]] = {}
HISTORY: Final[list[str]] = []
"""The name in each registration, also in a repeated one. Caches of forms watch its length."""


def is_converted(kind: type) -> bool:
    """Return whether a class is stored by its entry in ``CONVERSIONS``.

    A registered class is not. It must also be copied and compared as in the releases without that
    entry, because copies and comparisons decide which class attributes are hashed.
    """
    return kind in CONVERSIONS and kind not in BY_TYPE


def _checked(kind: type, name: str, encode: Any, decode: Any) -> Callable[[Any], Any]:
    """Return ``encode`` with ``TypeError`` for every mistake. The first value is also decoded."""
    decoded: type | None = None

    def content_of(value: Any) -> Any:
        nonlocal decoded
        try:
            content = encode(value)
            if decoded is not kind:
                decoded = type(decode(encode(value)))
        except MemoryError, RecursionError:
            raise
        except Exception as error:
            raise TypeError(
                f"a function that is registered for {name} raised {type(error).__name__}"
            ) from error
        if type(content) is kind or decoded is not kind:
            raise TypeError(
                f"encode must turn a {name} into other types, and decode must turn them back"
            )
        return content

    return content_of


def register_type[T](
    kind: type[T],
    encode: Callable[[T], Any] | None = None,
    decode: Callable[[Any], T] | None = None,
    *,
    name: str | None = None,
) -> type[T]:
    """Register a class so that state machines can use it in their state, arguments and results.

    Call this function in the module that defines your state machine, so that it runs on every
    member and client::

        register_type(SortedDict)   # stored as ``copy.copy`` would copy it
        register_type(Version, str, Version)

    You do not need to register classes that are defined in that module. If a later Raftyard release
    adds built-in support for the class, your registration still applies, so stored values keep
    their format.

    Args:
        kind: the class. Subclasses are registered separately.
        encode: converts an instance to a value made of supported types. It must give the same
            result on every member.
        decode: converts that value back to an instance. It must not modify the value.
        name: identifies the class in stored data. Defaults to the class name.

    Raises:
        TypeError: you passed only one of ``encode`` and ``decode``, the class is built in, or the
            name is already taken.
    """
    if not isinstance(kind, type):
        raise TypeError(f"register_type expects a class, not a {type(kind).__name__}")
    name = name or kind.__name__
    if kind in FIXED_TYPES or kind in (bool, float, str, list, type(None), Table):
        raise TypeError(f"{kind.__name__} is supported without registration")
    if not re.fullmatch(r"[\w.\[\]-]+", name):
        raise TypeError(f"the name {name!r} must consist of letters, digits, '_', '-' and '.'")
    if name in BY_NAME and not _is_same_definition(BY_NAME[name], kind):
        raise TypeError(f"another class is registered as {name}: pass name=...")
    if encode is None and decode is None:
        form = _own_form(kind, name)
    elif callable(encode) and callable(decode):
        form = Form(_checked(kind, name, encode, decode), decode, "type", name, has_children=True)
    else:
        raise TypeError("register_type needs both functions, encode and decode, or neither")
    BY_TYPE[kind], BY_NAME[name] = form, kind
    HISTORY.append(name)
    return kind


def _own_form(kind: type, name: str) -> Form:
    """Return the form of a class that is registered without functions."""
    form = object_form(kind, name)
    try:
        layout_of(kind)
    except TypeError:
        if form.is_record:
            raise
        return form
    by_attributes = record_form(kind, "type", name)
    if is_struct(kind):
        return form
    return (
        by_attributes
        if form.is_record or is_value_class(kind)
        else form._replace(older=by_attributes)
    )


def _is_same_definition(first: type, second: type) -> bool:
    """Return whether two classes result from running one module twice."""
    modules = {first.__module__, second.__module__} - {"__main__", "__mp_main__"}
    return first.__qualname__ == second.__qualname__ and len(modules) <= 1
