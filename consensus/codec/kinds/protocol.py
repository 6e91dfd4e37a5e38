"""Objects that are not records: exceptions, and those that follow Python's copy protocol.

Only the class of the object itself is called. No name of a function is stored.
"""

from __future__ import annotations

import copyreg
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from typing import Any, Final

from consensus.codec.corrections import release_of_values
from consensus.codec.kinds.records import caches_of, read_slots, slots_of
from consensus.runtime.behaviours import COMPLETE_OBJECT_CONTENT

_HOOKS: Final = (
    *("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"),
    *("__new__", "__getnewargs__", "__getnewargs_ex__"),
)
_COLLECTIONS: Final = (list, deque, dict, OrderedDict)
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
    if kind.__reduce__ is Counter.__reduce__:  # it omits the attributes of a subclass
        state = value.__getstate__()
    if type(state) is dict and kind.__getstate__ is object.__getstate__:
        caches = caches_of(kind)
        state = {name: item for name, item in state.items() if name not in caches}
    if state is not None:
        content["state"] = state
    if items := list(items or ()):
        content["items"] = items
    if pairs := list(pairs or ()):
        content["keys"], content["values"] = map(list, zip(*pairs, strict=True))
    return content


def sorted_content(value: Any, content: Any, with_corrections: bool) -> Any:
    """Return the content of an object or exception with its attributes in alphabetical order.

    Without the corrections it is the content of release 0.3, which lacks the slots of exceptions
    and the attributes of counters. Members of both releases compare its hash.
    """
    kind: Any = type(value)
    if isinstance(value, BaseException):
        arguments, attributes = content
        return [arguments, dict(sorted((attributes if with_corrections else vars(value)).items()))]
    if kind.__reduce__ is Counter.__reduce__ and not with_corrections:
        content.pop("state", None)
    if type(content.get("state")) is dict and kind.__getstate__ is object.__getstate__:
        content["state"] = dict(sorted(content["state"].items()))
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
    """Give a new object its state and its items as ``copy.copy`` does, and return it.

    Unlike ``copy.copy``, it does not repeat what a class's own ``append`` or ``__setitem__`` has
    already done to the stored attributes and items.
    """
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
    kind = _filling_class(type(value))
    for item in content.get("items", ()):
        kind.append(value, item)
    for key, item in zip(content.get("keys", ()), content.get("values", ()), strict=True):
        kind.__setitem__(value, key, item)
    return value


def _filling_class(kind: type) -> Any:
    """Return the built-in base of a collection if its stored content is complete; else ``kind``.

    The content may be incomplete or converted if the class decides how it is copied or iterated.
    """
    base = next((each for each in kind.__mro__ if each in _COLLECTIONS), kind)
    names = ("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__iter__", "items")
    is_complete = all(getattr(kind, name, None) is getattr(base, name, None) for name in names)
    return base if is_complete and COMPLETE_OBJECT_CONTENT.applies_in(release_of_values()) else kind


def exception_content(error: BaseException) -> list[Any]:
    """Return the arguments and the attributes of an exception, without its traceback and cause."""
    arguments = _built_in_base(type(error)).__reduce__(error)[1]
    return [list(arguments), vars(error) | read_slots(error, _own_slots(type(error)))]


def exception_of(kind: Any, content: list[Any]) -> Any:
    """Create an exception without its own ``__init__``, whose parameters are unknown."""
    arguments, attributes = content
    base = _built_in_base(kind)
    error = base.__new__(kind, *arguments)
    base.__init__(error, *arguments)
    slots = _own_slots(kind) if COMPLETE_OBJECT_CONTENT.applies_in(release_of_values()) else {}
    for name, item in attributes.items():
        if name in slots:
            slots[name].__set__(error, item)
        else:
            vars(error)[name] = item
    return error


def copy_slots(error: BaseException, new: BaseException, copy: Callable[[Any], Any]) -> None:
    """Give a result of ``copy.deepcopy`` the slots of its exception, which that function omits."""
    slots = _own_slots(type(error))
    for name, item in read_slots(error, slots).items():
        slots[name].__set__(new, copy(item))


def _own_slots(kind: type) -> dict[str, Any]:
    """Return the slots of an exception, without those that a built-in base sets from ``args``."""
    slots = slots_of(kind).items()
    return {name: slot for name, slot in slots if slot.__objclass__.__module__ != "builtins"}


def _built_in_base(kind: type) -> Any:
    return next(
        base
        for base in kind.__mro__
        if base.__module__ == "builtins" and issubclass(base, BaseException)
    )
