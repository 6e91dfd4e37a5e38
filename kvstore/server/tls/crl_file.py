"""Splits a CRL file into its lists, which may be in PEM or DER format, in any order.

A list that is skipped would readmit the certificates that it revokes. So each byte of the file must
belong to a list, to a certificate or key in PEM format, or to text that is not a part of a list,
such as comments and the output of ``openssl crl -text``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from cryptography import x509

from consensus.runtime.security.der import first_element

_PEM_BLOCK: Final = re.compile(
    rb"-----BEGIN (X509 CRL|[A-Z ]*(?:CERTIFICATE|KEY|PARAMETERS))-----"
    rb"[^-\x00-\x08]*(?:-[^-\x00-\x08]+)*"
    rb"-----END \1-----"
)
_BINARY: Final = re.compile(rb"[\x00-\x08]")
"""Every list in DER format has such bytes, and so has text in UTF-16."""
_PEM_FRAGMENT: Final = re.compile(rb"--(?:BEGIN|END)|CRL--|^MI[A-Za-z0-9+/]{62}", re.MULTILINE)


def read_lists(data: bytes) -> list[x509.CertificateRevocationList]:
    """Return all lists of a file.

    Raises:
        ValueError, x509.InvalidVersion: the file has no list, or a part of it cannot be read.
    """
    lists: list[x509.CertificateRevocationList] = []
    position = 0
    for block in _PEM_BLOCK.finditer(data):
        lists += _lists_outside_pem(data[position : block.start()])
        if block[1] == b"X509 CRL":
            lists.append(x509.load_pem_x509_crl(block[0]))
        position = block.end()
    lists += _lists_outside_pem(data[position:])
    if not lists:
        raise ValueError("the file has no list")
    return lists


def _lists_outside_pem(data: bytes) -> Iterator[x509.CertificateRevocationList]:
    while _BINARY.search(data):
        data = data.lstrip()
        rest = first_element(data).rest
        yield x509.load_der_x509_crl(data[: len(data) - len(rest)])
        data = rest
    if _PEM_FRAGMENT.search(data):
        raise ValueError("a PEM block is incomplete or of an unknown type")
