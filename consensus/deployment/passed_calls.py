"""Speeds up the compatibility check of timers, by skipping calls like one that has passed.

A program can have a million timers, but their calls have only a few forms. The *form* of a call is
a regular expression: its JSON, with wildcards for the values on which no check depends, such as
plain strings and numbers. It keeps the types, the names of arguments and fields, and enum members.
A *tag* is the type name in the JSON of a value that is not a plain JSON type.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from consensus.runtime import fast_paths
from consensus.services.descriptions.shapes import Shape

FORMS_MAX: Final = fast_paths.limit(16, off=0)
"""The limit per command. It is low, because a call is compared with each form in turn."""
CALL_CHARACTERS_MAX: Final = 4096

_CHECKED: Final = ',"checked":true'
"""The text that follows the arguments in a logged call."""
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
"""Splits a call into tokens. Those that match a named group become wildcards in its form."""
_TAG_OF_CONTAINER: Final = re.compile(r'\{"\$":"([^"]*)","\$":[\[{]')
_ALWAYS_READABLE: Final = ("tuple", "datetime", "time", "timedelta", "timezone")


class PassedCalls:
    """The forms of the calls that have passed. ``classes`` describes the checked program."""

    def __init__(self, classes: Mapping[str, Shape]) -> None:
        self._forms: dict[str, list[re.Pattern[str]]] = {}
        """The forms of each command, keyed by ``_command_of``."""
        records = [
            f"{family} {name}"
            for name, shape in classes.items()
            for family in ("class", "record")
            if "fields" in shape and not shape["runs_own_code"]
        ]
        self._containers = {*_ALWAYS_READABLE, *records}
        """The tags whose decoding succeeds for any content of the right form."""

    def __contains__(self, call: str) -> bool:
        for form in self._forms.get(_command_of(call), ()):  # noqa: SIM110 (``any`` is slower)
            if form.fullmatch(call):
                return True
        return False

    def add(self, call: str) -> None:
        """Remember the form of a call that has passed the check.

        A call is not remembered if other values of the same form could fail, for example because a
        class runs its own code when it is decoded.
        """
        forms = self._forms.setdefault(_command_of(call), [])
        has_room = len(forms) < FORMS_MAX and len(call) <= CALL_CHARACTERS_MAX
        if has_room and self._containers.issuperset(_TAG_OF_CONTAINER.findall(call)):
            forms.append(_form_of(call))


def _command_of(call: str) -> str:
    """Return the command's name as it ends a call's JSON, such as ``"renew"}``, without parsing."""
    return call.rpartition(":")[2]


def _form_of(call: str) -> re.Pattern[str]:
    arguments, checked, rest = call.rpartition(_CHECKED)
    tokens = [
        _VALUES[token.lastgroup] if token.lastgroup else re.escape(token[0])
        for token in _TOKEN.finditer(arguments)
    ]
    return re.compile("".join(tokens) + re.escape(checked + rest))
