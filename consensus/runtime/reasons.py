"""The reasons of errors whose class does not tell enough.

Only this module reads Raftyard's own messages. Some others read those of other libraries.
"""

from __future__ import annotations

import re
from typing import Final

NOT_HANDLED: Final = "not-handled"
UNKNOWN_REQUEST: Final = "unknown-request"
ANSWER_TOO_LARGE: Final = "answer-too-large"
UNSUPPORTED_RESULT: Final = "unsupported-result"
UNKNOWN_METHOD: Final = "unknown-method"
INVALID_ARGUMENTS: Final = "invalid-arguments"

_PERMANENT_TEXTS: Final = {
    # An engine passes on only the text of the leader's refusal, so these texts never change.
    NOT_HANDLED: "the leader's node has no `answer` handler",
    UNKNOWN_REQUEST: "^the leader does not know this request",
    ANSWER_TOO_LARGE: r"^the leader's answer has \d+ bytes",
    # These are results. Sessions store them, and callers compare their keys, so they get no field.
    UNSUPPORTED_RESULT: "^TypeError: the method ran, but its result is not supported",
    UNKNOWN_METHOD: r"^\w+ has no method '|^'{method}' is a command, not",
    INVALID_ARGUMENTS: r"^\w+\.{method}: |^not a call",
}
"""All releases send these reasons only as text, so no release may change the texts."""


def reason_of(error: Exception, method: str = "") -> str:
    """Return the reason that the text of an error names, or ""."""
    for reason, pattern in _PERMANENT_TEXTS.items():
        if re.search(pattern.format(method=re.escape(method)), str(error)):
            return reason
    return ""


_LIMIT: Final = re.compile(
    r"must (take at most \d+ bytes as JSON|have 1 to \d+ bytes|be text|be a whole number)"
    r"|nests deeper than \d+ levels|JSON does not have|the (queue|map) is full"
)


def limit_of(error: BaseException) -> str:
    """Return the words of a ``Refused`` that name a built-in state machine's limit, or "".

    The rest may be user data. Refusals are stored as mere strings, so no field can say this.
    """
    found = _LIMIT.search(" ".join(each for each in error.args if isinstance(each, str)))
    return found[0] if found else ""
