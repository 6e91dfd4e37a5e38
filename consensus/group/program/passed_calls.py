"""Tells which calls need no check, because a call of the same form has passed it.

A program has a few forms of calls, and can have a million timers. The *form* of a call is its text
without the values on which no check depends: plain texts and numbers, and the content of a few
tags. It keeps the types, the names of arguments and fields, and the members of enumerations.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from consensus.group.descriptions.shapes import Shape
from consensus.runtime import fast_paths

FORMS_MAX: Final = fast_paths.limit(16, off=0)
"""For each command, because a call is compared with one form after the other."""
CALL_CHARACTERS_MAX: Final = 4096

_CHECKED: Final = ',"checked":true'
"""Follows the arguments of a logged call."""
_STRING: Final = r'"[^"\\]*+(?:\\.[^"\\]*+)*+"'
_VALUES: Final = {"string": _STRING, "float": r"-?\d++[.e][\de+-]++", "integer": r"-?\d++"}
_TOKEN: Final = re.compile(
    "|".join(
        [
            r'\{"\$":"(?:UUID|Decimal|bytes|date)","\$":',  # each content of these can be read
            rf'\{{"\$":{_STRING},"\$":(?:{"|".join(_VALUES.values())})?',
            f"{_STRING}:",
            *(f"(?P<{name}>{pattern})" for name, pattern in _VALUES.items()),
            ".",
        ]
    )
)
"""Only a token that a form does not keep has a named group."""
_TAG_OF_CONTAINER: Final = re.compile(r'\{"\$":"([^"]*)","\$":[\[{]')
_ALWAYS_READABLE: Final = ("tuple", "datetime", "time", "timedelta", "timezone")


class PassedCalls:
    """The forms of the calls that have passed one check, by a program with these ``classes``."""

    def __init__(self, classes: Mapping[str, Shape]) -> None:
        self._forms: dict[str, list[re.Pattern[str]]] = {}
        """By ``_command_of``."""
        records = [
            f"{family} {name}"
            for name, shape in classes.items()
            for family in ("class", "record")
            if "fields" in shape and not shape["runs_own_code"]
        ]
        self._containers = {*_ALWAYS_READABLE, *records}
        """The tags that can read each list or object of the right form."""

    def __contains__(self, call: str) -> bool:
        for form in self._forms.get(_command_of(call), ()):  # noqa: SIM110 (``any`` is slower)
            if form.fullmatch(call):
                return True
        return False

    def add(self, call: str) -> None:
        """Note that a call has passed. Others of its form pass too, unless a value can decide."""
        forms = self._forms.setdefault(_command_of(call), [])
        has_room = len(forms) < FORMS_MAX and len(call) <= CALL_CHARACTERS_MAX
        if has_room and self._containers.issuperset(_TAG_OF_CONTAINER.findall(call)):
            forms.append(_form_of(call))


def _command_of(call: str) -> str:
    """Return the end of a call, which names its command."""
    return call.rpartition(":")[2]


def _form_of(call: str) -> re.Pattern[str]:
    arguments, checked, rest = call.rpartition(_CHECKED)
    tokens = [
        _VALUES[token.lastgroup] if token.lastgroup else re.escape(token[0])
        for token in _TOKEN.finditer(arguments)
    ]
    return re.compile("".join(tokens) + re.escape(checked + rest))
