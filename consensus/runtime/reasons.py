"""The reasons of errors whose class does not tell enough. Only this module reads a message."""

from __future__ import annotations

from typing import Final

from consensus.errors import ConsensusError

UNCONVERTED_DICT: Final = "unconverted-dict"
NOT_HANDLED: Final = "not-handled"

_TEXTS_OF_0_6: Final = {
    UNCONVERTED_DICT: "Add --convert",
    # An engine passes on only the text of the leader's refusal, so this text never changes.
    NOT_HANDLED: "the leader's node has no `answer` handler",
}


def reason_of(error: ConsensusError) -> str:
    """Return the ``reason`` of an error, or "". Members of release 0.6 send only its text."""
    in_text = (reason for reason, text in _TEXTS_OF_0_6.items() if text in str(error))
    return getattr(error, "reason", "") or next(in_text, "")
