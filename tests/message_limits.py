"""The limit for the length of a message."""

from __future__ import annotations

WORDS_MAX = 50
