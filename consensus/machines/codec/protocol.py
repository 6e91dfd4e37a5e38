"""Objects that are not records: exceptions, and those that follow Python's copy protocol.

Only the class of the object itself is called. No name of a function is stored.
"""

from __future__ import annotations

import copyreg
from typing import Any, Final

from consensus.machines.codec.records import caches_of

_HOOKS: Final = (
    *("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"),
    *("__new__", "__getnewargs__", "__getnewargs_ex__"),
)
_NEW: Final = vars(copyreg)["__newobj__"]
_NEW_WITH_KEYWORDS: Final = vars(copyreg)["__newobj_ex__"]


def has_hooks(kind: type) -> bool:
    """Return whether a class says how it is copied, or has more state than attributes."""
    return any(name in vars(base) for base in kind.__mro__[:-1] for name in _HOOKS)


def content_of(value: Any) -> dict[str, Any]:
    """Return the result of ``__reduce_ex__`` as data, without the parts that are empty."""
    kind: Any = type(value)
    reduced: Any = (*value.__reduce_ex__(4), None, None, None, None)
    create, arguments, state, items, pairs, set_state = reduced[:6]
    content: dict[str, Any] = {}
    if create is _NEW and arguments[0] is kind:
        content["new"] = list(arguments[1:])
    elif create is _NEW_WITH_KEYWORDS and arguments[0] is kind:
        content["new"], content["keywords"] = list(arguments[1]), arguments[2]
    elif create is kind or _constructor_suffices(kind, create, arguments):
        is_set = isinstance(value, set | frozenset) and arguments == ([*value],)
        content["call"] = [set(value)] if is_set else list(arguments)  # in no member's order
    if not content or set_state is not None:
        raise TypeError("its __reduce__ names a function")
    if type(state) is dict and kind.__getstate__ is object.__getstate__:
        state = {name: state[name] for name in sorted(state.keys() - caches_of(kind))}
    if state is not None:
        content["state"] = state
    if items := list(items or ()):
        content["items"] = items
    if pairs := list(pairs or ()):
        content["keys"], content["values"] = map(list, zip(*pairs, strict=True))
    return content


def _constructor_suffices(kind: type, create: Any, arguments: tuple[Any, ...]) -> bool:
    """Return whether calling the class has the same result as calling one of its class methods."""
    is_of_class = getattr(create, "__self__", None) is kind
    return is_of_class and kind(*arguments).__reduce_ex__(4)[:2] == (create, arguments)


def instance_of(kind: Any, content: dict[str, Any]) -> Any:
    """Return the object for a result of ``content_of``."""
    if "call" in content:
        return fill(kind(*content["call"]), content)
    return fill(kind.__new__(kind, *content["new"], **content.get("keywords", {})), content)


def fill(value: Any, content: dict[str, Any]) -> Any:
    """Give a new object its state and its items as ``copy.copy`` does, and return it."""
    if "state" in content and hasattr(value, "__setstate__"):
        value.__setstate__(content["state"])
    elif "state" in content:
        state = content["state"]
        attributes, slots = state if type(state) is tuple else (state, None)
        if attributes:
            vars(value).update(attributes)
        for name, item in (slots or {}).items():
            if name.startswith("__"):
                raise TypeError(f"{type(value).__name__} has no field {name!r}")
            setattr(value, name, item)
    for item in content.get("items", ()):
        value.append(item)
    for key, item in zip(content.get("keys", ()), content.get("values", ()), strict=True):
        value[key] = item
    return value


def exception_content(error: BaseException) -> list[Any]:
    """Return the arguments and the attributes of an exception, without its traceback and cause."""
    arguments = _built_in_base(type(error)).__reduce__(error)[1]
    return [list(arguments), dict(sorted(vars(error).items()))]


def exception_of(kind: Any, content: list[Any]) -> Any:
    """Create an exception without its own ``__init__``, whose parameters are unknown."""
    arguments, attributes = content
    base = _built_in_base(kind)
    error = base.__new__(kind, *arguments)
    base.__init__(error, *arguments)
    vars(error).update(attributes)
    return error


def _built_in_base(kind: type) -> Any:
    return next(
        base
        for base in kind.__mro__
        if base.__module__ == "builtins" and issubclass(base, BaseException)
    )
