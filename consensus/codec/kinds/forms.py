"""The form of a class: how its instances are taken apart and put together again.

Snapshots, calls, hashes, copies and checks all look into an object through its form.
"""

from __future__ import annotations

import enum
import functools
import operator
import random
import re
from collections.abc import Callable
from datetime import timezone
from pathlib import Path, WindowsPath
from typing import Any, Final, NamedTuple

from consensus.codec.kinds import models, protocol, records
from consensus.codec.kinds.conversions import CONVERSIONS, is_fixed_zone
from consensus.codec.kinds.levels import Level, level_of_tag
from consensus.runtime.releases import Release


class Form(NamedTuple):
    """Turns an instance of a class into its content, which consists of other types, and back."""

    content_of: Callable[[Any], Any]
    value_of: Callable[[Any], Any]
    family: str
    """The first word of the tag."""
    name: str = ""
    """The second word, unless it is the name under which the machine knows the class."""
    is_record: bool = False
    """Whether the content is a dictionary of attributes."""
    has_children: bool = False
    """Whether the content can contain mutable objects of the state."""
    level: Level = Level.TAGGED_2
    """What a member must read to know the form."""
    older: Form | None = None
    """The form that is written while a member does not."""
    since: Release | None = None
    """See ``Conversion``. Each writer of such a form calls ``tags.check_active``."""


def record_form(kind: type, family: str, name: str = "") -> Form:
    """Return the form of a class that is stored by its attributes."""
    value_of = functools.partial(records.instance_of, kind)
    return Form(records.content_of, value_of, family, name, is_record=True, has_children=True)


def object_form(kind: type, name: str) -> Form:
    """Return the form of an ordinary class: one that a machine declares, or a registered one."""
    if issubclass(kind, BaseException):
        value_of = functools.partial(protocol.exception_of, kind)
        form = Form(protocol.exception_content, value_of, "error", name, has_children=True)
    elif protocol.has_hooks(kind) and not models.is_struct(kind):
        value_of = functools.partial(protocol.instance_of, kind)
        form = Form(_copy_content, value_of, "copy", name, has_children=True)
    else:
        form = record_form(kind, "object", name)
    return form._replace(level=Level.TAGGED_3)


def _copy_content(value: Any) -> Any:
    try:
        return protocol.content_of(value)
    except MemoryError, RecursionError:
        raise
    except Exception as error:
        raise TypeError(
            f"a {type(value).__name__} cannot be replicated by the copy protocol "
            f"({error if isinstance(error, TypeError) else type(error).__name__}); "
            "call register_type with functions that encode and decode it"
        ) from error


def _generator_of(state: Any) -> random.Random:
    generator = random.Random(0)
    generator.setstate(state)
    return generator


_THIRD_FORMS: Final[dict[type, Form]] = {
    re.Pattern: Form(
        lambda value: [value.pattern, value.flags],
        lambda parts: re.compile(parts[0], parts[1] & ~re.DEBUG),
        "Pattern",
        level=Level.TAGGED_3,
    ),
    random.Random: Form(
        random.Random.getstate, _generator_of, "Random", has_children=True, level=Level.TAGGED_3
    ),
}
BY_TAG: Final[dict[str, Callable[[Any], Any]]] = {
    **{kind.__name__: each.value_of for kind, each in CONVERSIONS.items()},
    **{each.family: each.value_of for each in _THIRD_FORMS.values()},
}
"""The functions that read the tags without a class name."""


def _converted_form(kind: type) -> Form:
    content_of, value_of, since = CONVERSIONS[kind]
    level = max(level_of_tag(kind.__name__), Level.TAGGED_2)
    return Form(content_of, value_of, kind.__name__, level=level, since=since)


def _standard_form(kind: type) -> Form | None:
    if kind in CONVERSIONS:
        return _converted_form(kind)
    if kind in _THIRD_FORMS:
        return _THIRD_FORMS[kind]
    if is_fixed_zone(kind):
        return _converted_form(timezone)
    if kind is WindowsPath:  # the reader of this tag creates the ``Path`` of its own system
        return Form(WindowsPath.as_posix, Path, "PosixPath")
    if issubclass(kind, enum.Enum):
        return Form(operator.attrgetter("value"), kind, "class")
    if records.is_value_class(kind) and not issubclass(kind, BaseException):
        return record_form(kind, "class")
    if models.is_wrapper(kind) or models.is_core_url(kind):
        return Form(models.unwrap, kind, "pydantic", kind.__name__)
    return None


standard_form: Final[Callable[[type], Form | None]] = functools.cache(_standard_form)
"""Return the form of a supported class of a library, or of a value class; otherwise None."""
