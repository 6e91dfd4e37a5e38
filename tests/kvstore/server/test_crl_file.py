"""A CRL file is read completely, or rejected."""

import base64
import codecs
import itertools

import pytest
from cryptography import x509

from consensus.errors import ConfigError
from consensus.runtime.security.validity import certificates_in
from kvstore.server.tls.restrictions import Restrictions
from tests.pki.issuing import PEM, authority, leaf, pem_of, revocation_list

ROOT = authority("root")
GOOD, *REVOKED = (leaf(ROOT) for _ in range(4))
LISTS = [revocation_list(ROOT, [each]) for each in REVOKED]


def pem(der):
    return x509.load_der_x509_crl(der).public_bytes(PEM)


FORMATS = (
    pem,
    lambda der: "# Zürich\n-----\nCertificate Revocation List (CRL):\n".encode() + pem(der),
    lambda der: codecs.BOM_UTF8 + pem(der).replace(b"\n", b"\r\n"),
    lambda der: pem_of(ROOT) + pem(der).rstrip(),
    lambda der: b"# ---Root CRL---\n" + pem(der),
    lambda der: pem(der) + b"# the end\n",
)
UNREADABLE = {
    "DER next to PEM": LISTS[1],
    "DER in a comment": b"# " + LISTS[1],
    "a certificate's label": pem(LISTS[1]).replace(b"X509 CRL", b"CERTIFICATE"),
    "truncated DER": LISTS[1][:-1],
    "DER without its start": LISTS[1][1:],
    "truncated PEM": pem(LISTS[1])[:100],
    "PEM without its start": pem(LISTS[1])[30:],
    "only base64": b"\n".join(pem(LISTS[1]).splitlines()[1:-1]),
    "indented base64": b"  " + base64.b64encode(LISTS[1]),
    "base64 with a BOM": codecs.BOM_UTF8 + base64.b64encode(LISTS[1]),
    "another label": pem(LISTS[1]).replace(b"X509 CRL", b"PKCS7"),
    "UTF-16": pem(LISTS[1]).decode().encode("utf-16"),
    "zeros": bytes(512),
}


def load(path, *parts):
    path.write_bytes(b"".join(parts))
    return Restrictions("client", (), (), path)


def admitted(check):
    return [each for each in (GOOD, *REVOKED) if not check(certificates_in(pem_of(each)))]


def test_lists_in_pem_format_can_be_concatenated(tmp_path):
    for formats in itertools.product(FORMATS, repeat=len(LISTS)):
        parts = [encode(each) for encode, each in zip(formats, LISTS, strict=True)]
        assert admitted(load(tmp_path / "crl", *parts)) == [GOOD], parts


def test_a_file_in_der_format_has_one_list(tmp_path):
    assert admitted(load(tmp_path / "crl", LISTS[0])) == [GOOD, *REVOKED[1:]]
    with pytest.raises(ConfigError, match="several complete lists in PEM format"):
        load(tmp_path / "crl", *LISTS)


@pytest.mark.parametrize("damage", UNREADABLE)
def test_an_unreadable_part_prevents_startup_and_readmits_nobody(tmp_path, damage):
    path = tmp_path / "crl"
    running = load(path, *map(pem, LISTS))
    for parts in itertools.permutations([pem(LISTS[0]), UNREADABLE[damage]]):
        with pytest.raises(ConfigError, match=r"is no revocation list|it is UTF-16"):
            load(path, *parts)
        assert admitted(running) == []
    path.unlink()
    assert admitted(running) == []
    load(path, *map(pem, LISTS))
    assert admitted(running) == [GOOD]


@pytest.mark.parametrize("encode", [bytes, pem])
def test_a_file_that_ends_within_a_list_readmits_nobody(tmp_path, encode):
    path = tmp_path / "crl"
    running = load(path, *map(pem, LISTS))
    lists = LISTS[1], pem(LISTS[1]).rstrip()
    starts = [each[:size] for each in lists for size in range(1, len(each))]
    for start in (b"Certificate Revocation List (CRL):\n    Version 2 (0x1)\n", *starts):
        path.write_bytes(encode(LISTS[0]) + start)
        assert admitted(running) == [], start
