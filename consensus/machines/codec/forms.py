"""The form of a class: how its instances are taken apart and put together again.

Snapshots, calls, hashes, copies and checks all look into an object through its form.
"""

from __future__ import annotations

import enum
import functools
import operator
from collections.abc import Callable
from datetime import timezone
from typing import Any, Final, NamedTuple

from consensus.machines.codec import models, records
from consensus.machines.codec.conversions import CONVERSIONS, is_fixed_zone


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


def record_form(kind: type, family: str, name: str = "") -> Form:
    """Return the form of a class that is stored by its attributes."""
    value_of = functools.partial(records.instance_of, kind)
    return Form(records.content_of, value_of, family, name, is_record=True, has_children=True)


def _standard_form(kind: type) -> Form | None:
    if kind in CONVERSIONS:
        return Form(*CONVERSIONS[kind], kind.__name__)
    if is_fixed_zone(kind):
        return Form(*CONVERSIONS[timezone], "timezone")
    if issubclass(kind, enum.Enum):
        return Form(operator.attrgetter("value"), kind, "class")
    if records.is_value_class(kind):
        return record_form(kind, "class")
    if models.is_wrapper(kind):
        return Form(models.unwrap, kind, "pydantic", kind.__name__)
    return None


standard_form: Final[Callable[[type], Form | None]] = functools.cache(_standard_form)
"""Return the form of a class that needs no registration, or None."""
