"""TLS versions and cipher suites by Go's names, which etcd's settings use."""

from __future__ import annotations

import ssl
from collections.abc import Mapping, Sequence
from typing import Final

from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsLimits
from consensus.runtime.security.trust import StandardContext

VERSIONS: Final[Mapping[str, ssl.TLSVersion]] = {
    "TLS1.2": ssl.TLSVersion.TLSv1_2,
    "TLS1.3": ssl.TLSVersion.TLSv1_3,
}

SUITES: Final[Mapping[str, str]] = {
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
}
"""OpenSSL's names of the suites of TLS 1.2, without those with RC4 and 3DES."""

OLD_NAMES: Final[Mapping[str, str]] = {
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
}

SUITES_OF_1_3: Final = frozenset(
    {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
)
"""Suites of TLS 1.3, which are always enabled, as in Go."""


def tls_limits(min_version: str, max_version: str, suites: Sequence[str]) -> TlsLimits:
    """Return the limits for versions ("TLS1.2", "TLS1.3" or empty) and Go's names of suites."""
    lowest = _parse_version(min_version, "tls-min-version")
    highest = _parse_version(max_version, "tls-max-version")
    if lowest is not None and highest is not None and lowest > highest:
        raise ConfigError(f"--tls-min-version={min_version} is above --tls-max-version")
    if suites and lowest is ssl.TLSVersion.TLSv1_3:
        raise ConfigError(
            "--cipher-suites cannot be set with --tls-min-version=TLS1.3: TLS 1.3 has its own "
            "suites, which are not configurable; remove one of them"
        )
    ciphers = tuple(cipher for suite in suites if (cipher := _openssl_name(suite)))
    if suites and not ciphers:
        if highest is ssl.TLSVersion.TLSv1_2:
            raise ConfigError(
                "--cipher-suites names suites of TLS 1.3 only, and --tls-max-version is TLS1.2: "
                "no client could connect"
            )
        lowest = ssl.TLSVersion.TLSv1_3  # no suite is left for TLS 1.2
    return TlsLimits(min_version=lowest, max_version=highest, ciphers=ciphers)


def _parse_version(text: str, flag: str) -> ssl.TLSVersion | None:
    if not text:
        return None
    version = VERSIONS.get(text.upper())
    if version is None:
        raise ConfigError(f"--{flag}: unexpected value {text!r}; one of {', '.join(VERSIONS)}")
    return version


def _openssl_name(suite: str) -> str:
    """Return OpenSSL's name of a suite; empty for a suite of TLS 1.3."""
    name = suite.upper()
    if name in SUITES_OF_1_3:
        return ""
    cipher = SUITES.get(OLD_NAMES.get(name, name))
    if cipher is None:
        known = ", ".join(sorted([*SUITES, *SUITES_OF_1_3]))
        raise ConfigError(f"--cipher-suites: unexpected TLS cipher suite {suite!r}; one of {known}")
    context = StandardContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.set_ciphers(cipher)
    except ssl.SSLError:
        raise ConfigError(
            f"--cipher-suites: {suite} is not available: this machine's {ssl.OPENSSL_VERSION} "
            f"lacks {cipher}"
        ) from None
    return cipher
