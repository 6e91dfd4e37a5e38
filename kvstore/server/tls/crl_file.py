"""Splits a CRL file into its lists, which may be in PEM or DER format, in any order.

A list that is skipped would readmit the certificates that it revokes. So each byte of the file must
belong to a list, to a certificate or key in PEM format, or to text that is not a part of a list,
such as comments and the output of ``openssl crl -text``.
"""

from __future__ import annotations

import contextlib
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
_PEM_FRAGMENT: Final = re.compile(rb"--(?:BEGIN|END)|CRL--|\bMI[A-Za-z0-9+/]{58}")
_COMMENT: Final = re.compile(rb"#[^\r\n]*")
_LIST_START: Final = re.compile(
    rb"\A\s*(?:0[\x80-\x84]|0\Z|-{1,5}\Z)|-----BE?G?I?\Z|Certificate Revocation List \(CRL\):"
)
"""The start of a list in DER or PEM format, or its description. A file cannot end with these."""


def read_lists(data: bytes) -> list[x509.CertificateRevocationList]:
    """Return all lists of a file.

    Raises:
        ValueError, x509.InvalidVersion: the file has no list, or a part of it cannot be read.
    """
    lists: list[x509.CertificateRevocationList] = []
    position = 0
    for block in _PEM_BLOCK.finditer(data):
        lists += _lists_outside_pem(data[position : block.start()], is_last=False)
        if block[1] == b"X509 CRL":
            lists.append(x509.load_pem_x509_crl(block[0]))
        else:  # A list may have the wrong label.
            with contextlib.suppress(ValueError):
                relabeled = block[0].replace(block[1] + b"-", b"X509 CRL-")
                lists.append(x509.load_pem_x509_crl(relabeled))
        position = block.end()
    lists += _lists_outside_pem(data[position:], is_last=True)
    if not lists:
        raise ValueError("the file has no list")
    return lists


def _lists_outside_pem(data: bytes, *, is_last: bool) -> Iterator[x509.CertificateRevocationList]:
    while _BINARY.search(data):
        data = data.lstrip()
        rest = first_element(data).rest
        yield x509.load_der_x509_crl(data[: len(data) - len(rest)])
        data = rest
    text = _COMMENT.sub(b"", data)
    if _PEM_FRAGMENT.search(text) or (is_last and _LIST_START.search(text)):
        raise ValueError("a list is incomplete or of an unknown type")
