"""Reads parts of a certificate (DER; RFC 5280, section 4.1). OpenSSL verifies it.

``ssl`` decodes only some fields of some certificates, and the package cryptography is optional.
"""

from __future__ import annotations

from typing import Final, NamedTuple

_VERSION_TAG: Final = 0xA0
_EXTENSIONS_TAG: Final = 0xA3
_LONG_LENGTH: Final = 0x80


class Element(NamedTuple):
    """An encoded value, and the bytes after it."""

    tag: int
    content: bytes
    rest: bytes


class Fields(NamedTuple):
    """The contents of a certificate's fields, which are still encoded."""

    serial_number: bytes
    issuer: bytes
    validity: bytes
    subject: bytes
    extensions: bytes

    def extension(self, identifier: bytes) -> bytes | None:
        """Return the content of an extension's value, or None. Raises ``ValueError``."""
        for extension in elements(self.extensions):
            name, *_is_critical, value = elements(extension.content)
            if name.content == identifier:
                return first_element(value.content).content
        return None


def first_element(data: bytes) -> Element:
    """Return the element with which the data begin. Raises ``ValueError``."""
    tag, length = data[:2]
    start = 2
    if length & _LONG_LENGTH:
        start += length - _LONG_LENGTH
        length = int.from_bytes(data[2:start])
    return Element(tag, data[start : start + length], data[start + length :])


def elements(data: bytes) -> list[Element]:
    """Return the elements of a sequence's content. Raises ``ValueError``."""
    found = []
    while data:
        found.append(element := first_element(data))
        data = element.rest
    return found


def fields_of(der: bytes) -> Fields:
    """Return the fields of a certificate. Raises ``ValueError``; OpenSSL loads some such ones."""
    signed = first_element(first_element(der).content)
    fields = [each for each in elements(signed.content) if each.tag != _VERSION_TAG]
    serial_number, _algorithm, issuer, validity, subject, *others = fields
    extensions = b""
    for other in others:
        if other.tag == _EXTENSIONS_TAG:
            extensions = first_element(other.content).content
    return Fields(
        serial_number.content, issuer.content, validity.content, subject.content, extensions
    )
