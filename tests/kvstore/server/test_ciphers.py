"""TLS versions and cipher suites, by Go's names, on both sides of a connection."""

from __future__ import annotations

import ssl
from pathlib import Path

import attrs
import pytest

from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsFiles, TlsLimits, client_context, server_context
from kvstore.server.tls.ciphers import OLD_NAMES, SUITES, SUITES_OF_1_3, tls_limits
from tests.certificates import Authority, handshake

AES_128 = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
AES_256 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"


@pytest.fixture
def files(tmp_path: Path) -> TlsFiles:
    authority = Authority(tmp_path)
    cert, key = authority.sign("ann")
    return TlsFiles(cert=cert, key=key, trusted_ca=authority.file)


def agreed(files: TlsFiles, server: TlsLimits, client: TlsLimits) -> tuple[str | None, str]:
    """Return the version and the suite that two sides with these limits agree on."""
    end = handshake(
        server_context(attrs.evolve(files, limits=server)),
        client_context(attrs.evolve(files, limits=client)),
    )
    cipher = end.cipher()
    assert cipher is not None
    return end.version(), cipher[0]


def test_openssl_has_every_suite() -> None:
    for name in (*SUITES, *OLD_NAMES):
        (cipher,) = tls_limits("", "", [name]).ciphers
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.set_ciphers(cipher)
        known = {each["name"] for each in context.get_ciphers() if each["protocol"] != "TLSv1.3"}
        assert known == {cipher}


def test_suites_apply_to_tls_1_2(files: TlsFiles) -> None:
    one, other = tls_limits("", "", [AES_128]), tls_limits("", "TLS1.2", [AES_256])
    old = tls_limits("", "tls1.2", [])
    assert agreed(files, one, old) == ("TLSv1.2", SUITES[AES_128])
    assert agreed(files, old, other) == ("TLSv1.2", SUITES[AES_256])
    with pytest.raises(ssl.SSLError, match="NO_SHARED_CIPHER"):
        agreed(files, one, other)
    assert agreed(files, one, TlsLimits())[0] == "TLSv1.3", "its suites are not limited, as in Go"


def test_versions_are_limited(files: TlsFiles) -> None:
    newest, old = tls_limits("TLS1.3", "", []), tls_limits("TLS1.2", "TLS1.2", [])
    assert agreed(files, newest, TlsLimits())[0] == "TLSv1.3"
    assert agreed(files, old, TlsLimits())[0] == "TLSv1.2"
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        agreed(files, newest, old)


def test_suites_of_tls_1_3_alone_disable_tls_1_2(files: TlsFiles) -> None:
    limits = tls_limits("", "", sorted(SUITES_OF_1_3))
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        agreed(files, limits, tls_limits("", "TLS1.2", []))


@pytest.mark.parametrize(
    ("least", "most", "suites", "message"),
    [
        ("TLS1.1", "", [], "--tls-min-version: unexpected value 'TLS1.1'; one of TLS1.2, TLS1.3"),
        ("", "1.3", [], "--tls-max-version: unexpected value '1.3'"),
        ("TLS1.3", "TLS1.2", [], "--tls-min-version=TLS1.3 is above --tls-max-version"),
        ("TLS1.3", "", [AES_128], "--cipher-suites cannot be set with --tls-min-version=TLS1.3"),
        ("", "TLS1.2", ["TLS_AES_128_GCM_SHA256"], "no client could connect"),
        ("", "", ["ECDHE"], f"unexpected TLS cipher suite 'ECDHE'; one of .*{AES_128}"),
        ("", "", ["TLS_RSA_WITH_RC4_128_SHA"], "unexpected TLS cipher suite"),
    ],
)
def test_invalid_limits_are_refused(least: str, most: str, suites: list[str], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        tls_limits(least, most, suites)
