"""Warns of an argument that contradicts its annotation, such as a ``str`` for a ``UUID``.

The call keeps its effect. A refusal would break programs that work, and a converted key would miss
the rows that such calls have stored.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import sys
import typing
import warnings
from collections.abc import Callable, Hashable, Mapping
from typing import Any, Final

from consensus.codec.kinds.models import generic_origin, only_validates
from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.runtime.annotations import (
    alternatives_of,
    hints_of,
    is_typed_dict,
    signature_of,
    type_text,
    unaliased,
)

_VERDICTS_MAX: Final = 1000
_NESTING_MAX: Final = 8
"""Ends the search in ``type A = int | A``."""
_PROMOTED: Final[dict[type, tuple[type, ...]]] = {
    float: (float, int),
    complex: (complex, float, int),
    bytes: (bytes, bytearray),
}


class AnnotatedArguments:
    """The annotations of one method. They are read at its first call, when all classes exist."""

    def __init__(self, function: Callable[..., Any], former_names: Mapping[str, str]) -> None:
        self._function = function
        self._former_names = former_names
        self._verdicts: dict[Hashable, str] = {}

    def contradiction(self, arguments: Mapping[str, Any], shape: Hashable = None) -> str:
        """Return the warning for the first argument of a wrong class, or "". Items do not count.

        Args:
            arguments: the arguments of a call, by name.
            shape: stands for their names and classes, if the caller already has such a key.
        """
        shape = shape or (*arguments, *map(type, arguments.values()))
        verdict = self._verdicts.get(shape)
        if verdict is None:
            verdicts = (self._judge(name, type(value)) for name, value in arguments.items())
            verdict = next(filter(None, verdicts), "")
            if len(self._verdicts) < _VERDICTS_MAX:  # with ``**kwargs``, names are data
                self._verdicts[shape] = verdict
        return verdict

    @functools.cached_property
    def _hints(self) -> dict[str, Any]:
        # A ready-made machine checks its arguments itself.
        return {} if has_stable_commands(self._function.__module__) else hints_of(self._function)

    def _judge(self, name: str, kind: type) -> str:
        name = self._former_names.get(name, name)
        if name not in self._hints or _allows(self._hints[name], kind):
            return ""
        parameter = signature_of(self._function).parameters.get(name)
        if parameter is None or parameter.kind is inspect.Parameter.VAR_KEYWORD:
            return ""
        if parameter.default is None and kind is type(None):
            return ""
        return (
            f"the argument {name!r} of {self._function.__qualname__} is annotated as "
            f"{type_text(self._hints[name])}, and gets a value of type {kind.__name__}, which is "
            "not converted. Convert the value, or correct the annotation"
        )


def _allows(hint: Any, kind: type, depth: int = 0) -> bool:
    """Return False only if no value of a class fits an annotation."""
    hint = unaliased(hint)
    if len(alternatives := alternatives_of(hint)) > 1:
        return depth > _NESTING_MAX or any(_allows(each, kind, depth + 1) for each in alternatives)
    expected = typing.get_origin(hint) or hint
    if expected is typing.Literal:
        return any(issubclass(kind, type(each)) for each in typing.get_args(hint))
    if is_typed_dict(expected):
        return issubclass(kind, dict)
    if not isinstance(expected, type) or expected is Any or only_validates(expected):
        return True
    if getattr(expected, "_is_protocol", False):
        return True
    with contextlib.suppress(Exception):  # a metaclass can refuse the question
        return issubclass(kind, _PROMOTED.get(expected) or generic_origin(expected) or expected)
    return True


def warn_caller(text: str) -> None:
    """Issue a warning for the innermost line outside this package.

    By default, Python shows it once for each line.
    """
    level = 1
    frame = sys._getframe()
    while frame.f_back and package_of(frame.f_globals.get("__name__")) == "consensus":
        level += 1
        frame = frame.f_back
    warnings.warn(text, RuntimeWarning, stacklevel=level)
