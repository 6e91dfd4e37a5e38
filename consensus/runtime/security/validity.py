"""Reads the certificates of a file, and when they are valid."""

from __future__ import annotations

import binascii
import contextlib
import math
import re
import time
from datetime import UTC, datetime
from typing import Final, NamedTuple

from consensus.runtime.security.der import elements, fields_of, first_element

_PEM: Final = re.compile(
    rb"^(?:\xef\xbb\xbf)?-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]+)-----END [^-]+-----",
    re.MULTILINE,
)
_SHORT_TIME: Final = len("YYMMDDhhmmssZ")


class Validity(NamedTuple):
    """The life of a certificate, in seconds since 1970."""

    begin_s: float
    end_s: float

    def includes(self, time_s: float) -> bool:
        """Return whether the certificate is valid at a time."""
        return self.begin_s <= time_s < self.end_s


UNKNOWN: Final = Validity(-math.inf, math.inf)


def certificates_in(pem: bytes) -> list[bytes]:
    """Return the certificates (DER) of a file in its order, without trust settings."""
    found = []
    for text in _PEM.findall(pem):
        with contextlib.suppress(ValueError):
            der = binascii.a2b_base64(text)
            trust_settings = first_element(der).rest
            found.append(der.removesuffix(trust_settings))
    return found


def without_invalid(pem: bytes, now_s: float) -> bytes:
    """Return a file without its certificates that are not valid now, unless none would remain."""

    def keep_if_valid(block: re.Match[bytes]) -> bytes:
        is_valid = all(validity_of(der).includes(now_s) for der in certificates_in(block[0]))
        return block[0] if is_valid else b""

    rest = _PEM.sub(keep_if_valid, pem)
    return rest if certificates_in(rest) else pem


def validity_of(der: bytes) -> Validity:
    """Return the life of a certificate (RFC 5280, section 4.1), or ``UNKNOWN``."""
    try:
        begin, end = elements(fields_of(der).validity)
        return Validity(_seconds(begin.content), _seconds(end.content))
    except ValueError:  # OpenSSL loads some malformed certificates
        return UNKNOWN


def _seconds(text: bytes) -> float:
    if len(text) == _SHORT_TIME:
        text = (b"20" if text < b"50" else b"19") + text
    year = int(text[:4])
    month, day, hour, minute, second = (int(text[at : at + 2]) for at in range(4, 14, 2))
    return datetime(year, month, day, hour, minute, second, tzinfo=UTC).timestamp()


def utc_text(time_s: float) -> str:
    """Return a time as messages show it."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_s))
