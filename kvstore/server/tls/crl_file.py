"""Reads a CRL file, which has one list in DER format, or any number of lists in PEM format.

``cryptography`` reads only the first list of a file, and ignores whatever else it finds. A skipped
list would readmit the certificates that it revokes. So each PEM block is loaded on its own,
and the text around the blocks must not look like the remains of a list.
"""

from __future__ import annotations

import re
from typing import Final

from cryptography import x509

_BLOCK: Final = re.compile(rb"(-----BEGIN [A-Z0-9 ]+-----[^-]*-----END [A-Z0-9 ]+-----)")
_COMMENT: Final = re.compile(rb"\xef\xbb\xbf|#[^\r\n\x00-\x08]*")
_REMAINS: Final = re.compile(rb"[\x00-\x08]|--(?:BEGIN|END)|CRL--|\bMI[A-Za-z0-9+/]{58}")
"""Bytes that every list in DER format has, a part of a PEM label, or a list in bare base64."""


def read_lists(data: bytes) -> list[x509.CertificateRevocationList]:
    """Return all lists of a file.

    Raises:
        ValueError, x509.InvalidVersion: the file has no list, or a part of it cannot be read.
    """
    parts = _BLOCK.split(data)
    blocks, texts = parts[1::2], [_COMMENT.sub(b"", text) for text in parts[::2]]
    if not blocks:
        return [x509.load_der_x509_crl(data)]
    # Text describes the block after it, as in ``openssl crl -text``, so it cannot end a whole file.
    if texts[-1].strip() or any(map(_REMAINS.search, texts)):
        raise ValueError("a list is incomplete, or is not in PEM format")
    lists = []
    for block in blocks:
        if block.startswith(b"-----BEGIN CERTIFICATE-----"):
            x509.load_pem_x509_certificate(block)  # fails for a list with the wrong label
        else:
            lists.append(x509.load_pem_x509_crl(block))
    if not lists:
        raise ValueError("the file has no list")
    return lists
