"""Finds out whether new connections work with a set of certificate files, and until when.

A member cannot see the files of the other side. So it shows its certificate to itself, in a
handshake in memory, and OpenSSL builds the chain:

1. The verifying side trusts the member's CA file. The other side usually has the same authorities.
2. If those have not signed the certificate, the verifying side trusts the certificate's own file.
   That chain ends at the direct issuer, which every other side needs. A root is omitted, because
   the other side uses its own copy, which may be a renewal.

New connections depend on that chain, and on at least one valid certificate of the CA file. All
other certificates of the files may be unused.
"""

from __future__ import annotations

import contextlib
import enum
import ssl
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

import attrs

from consensus.runtime.security.authorities import load_authorities
from consensus.runtime.security.tls import TlsFiles, presenting_context
from consensus.runtime.security.validity import (
    MALFORMED,
    Validity,
    certificates_in,
    parse_certificate,
    utc_text,
    validity_of,
)
from consensus.runtime.security.verification import (
    OUT_OF_DATE,
    UNTRUSTED,
    VerifyingContext,
    verified_chain,
)
from consensus.runtime.user_files import read_key_file

_FLIGHTS: Final = 3
"""Each side of a handshake continues at most this often."""


class Use(enum.Enum):
    """For which connections files are used."""

    CLIENT = enum.auto()
    CLIENT_PORT = enum.auto()
    PEER_PORT = enum.auto()
    TO_PEERS = enum.auto()

    @property
    def serves(self) -> bool:
        """Whether the certificate is that of a server."""
        return self in (Use.CLIENT_PORT, Use.PEER_PORT)

    @property
    def is_mutual(self) -> bool:
        """Whether the other side is a member, with the same settings."""
        return self in (Use.PEER_PORT, Use.TO_PEERS)


class Listed(NamedTuple):
    """A certificate in the file of a flag. ``name`` describes its place there."""

    flag: str
    name: str
    der: bytes
    validity: Validity


class Error(NamedTuple):
    """Why new connections fail, and the flag of the file to change."""

    flag: str
    text: str
    is_expiry: bool = False


class _Verdict(NamedTuple):
    """The chain that OpenSSL has built, and its verification code, which is 0 for no error."""

    chain: tuple[bytes, ...] = ()
    code: int = 0
    reason: str = ""
    names: frozenset[str] = frozenset()


@attrs.frozen(slots=True, kw_only=True)
class Assessment:
    """What the handshake has shown. Times are compared later, so it stays true as time passes.

    Attributes:
        own, authorities: the contents of the certificate's file, and of the CA file.
        chain: the certificates that the other side needs, the member's own first.
        names: the subject alternative names of the member's certificate.
        chain_error: why no authority could accept the chain, apart from its times.
        ca_error: why the CA file does not accept the certificate.
    """

    files: TlsFiles
    use: Use
    own: tuple[Listed, ...]
    authorities: tuple[Listed, ...]
    chain: tuple[Listed, ...]
    names: frozenset[str]
    chain_error: str
    ca_error: str

    @property
    def _name(self) -> str:
        return f"the certificate of {self.files.cert_flag}"

    def needed(self, now_s: float) -> list[Listed]:
        """Return the certificates without which new connections fail."""
        if not self.authorities or any(each in self.authorities for each in self.chain):
            return list(self.chain)
        last = max(
            self.authorities, key=lambda each: (each.validity.includes(now_s), each.validity.end_s)
        )
        return [*self.chain, last]

    def errors(self, now_s: float) -> Iterator[Error]:
        """Yield the reasons for which new connections fail."""
        for flag, name, _, validity in self.needed(now_s):
            if now_s >= validity.end_s:
                yield Error(flag, f"{name} expired at {utc_text(validity.end_s)}", is_expiry=True)
            elif now_s < validity.begin_s:
                yield Error(flag, f"{name} is not valid before {utc_text(validity.begin_s)}")
        if self.chain_error:
            yield Error(self.files.cert_flag, f"{self._name} is refused: {self.chain_error}")
        if self.files.check is not None:
            shown = [each.der for each in (*self.chain, *self.own) if self.use.is_mutual]
            if reason := self.files.check.connection_error(shown):
                yield Error(self.files.cert_flag, reason)

    def peer_warning(self) -> str:
        """Return why a side with the same settings would refuse the certificate, or ""."""
        reason = self.ca_error
        if not reason and self.use.is_mutual and self.files.check is not None and self.chain:
            reason = self.files.check([each.der for each in self.chain])
        return reason and f"this member would not accept {self._name}: {reason}"

    def renewal_error(self, former: Assessment, now_s: float) -> str:
        """Return why these files must not replace those of ``former``, or ""."""
        if any(former.errors(now_s)):
            return ""
        for error in self.errors(now_s):
            return error.text
        if self.use is Use.CLIENT:  # its CA file says nothing about what servers trust
            return ""
        # The removal of the clients' authority takes effect, also if it has signed the server.
        has_same_own = self.own == former.own
        if not self.use.is_mutual and (has_same_own or self.authorities != former.authorities):
            return ""
        if self.use.serves and _is_for_other_hosts(self.names, former.names):
            hosts = ", ".join(sorted(former.names))
            return f"{self._name} is valid for none of the former hosts ({hosts})"
        return "" if former.peer_warning() else self.peer_warning()


def assess(files: TlsFiles, use: Use) -> Assessment:
    """Assess the present contents of files. Raises ``ConfigError`` or ``OSError``."""
    own = _listed(files.cert, files.cert_flag)
    authorities = _listed(files.trusted_ca, files.ca_flag)
    verdict, ca_error = _Verdict(), ""
    if files.cert is not None:
        if files.trusted_ca is not None:
            verdict = _verify(files, use, files.trusted_ca)
        if verdict.code in UNTRUSTED:
            ca_error = verdict.reason
        if ca_error or files.trusted_ca is None:
            verdict = _without_root(_verify(files, use, files.cert))
    places = {each.der: each for each in (*own, *authorities, *own[:1])}
    chain = tuple(places[der] for der in verdict.chain if der in places)
    is_demanded = use.serves or files.trusted_ca or files.require_client_cert or files.check
    is_refused = is_demanded and verdict.code not in {0, *OUT_OF_DATE, *UNTRUSTED}
    return Assessment(
        files=files,
        use=use,
        own=own,
        authorities=authorities,
        chain=chain or own[:1],
        names=verdict.names,
        chain_error=verdict.reason if is_refused else "",
        ca_error=ca_error,
    )


def _listed(path: Path | None, flag: str) -> tuple[Listed, ...]:
    found = certificates_in(read_key_file(path)) if path else []
    listed = []
    for number, der in enumerate(found, 1):
        name = f"certificate {number} of {flag}" if len(found) > 1 else f"the certificate of {flag}"
        listed.append(Listed(flag, name, der, validity_of(der)))
    return tuple(listed)


def _verify(files: TlsFiles, use: Use, trusted: Path) -> _Verdict:
    """Verify the certificate of ``files`` as a side does that trusts the file ``trusted``."""
    verdict = _handshake(files, use, trusted, only_valid=True)
    if verdict.code in UNTRUSTED:  # it may need an authority that is not valid now
        return _handshake(files, use, trusted, only_valid=False)
    return verdict


def _without_root(verdict: _Verdict) -> _Verdict:
    if len(verdict.chain) > 1:
        with contextlib.suppress(*MALFORMED), warnings.catch_warnings(action="ignore"):
            last = parse_certificate(verdict.chain[-1])
            if last.subject == last.issuer:
                return verdict._replace(chain=verdict.chain[:-1])
    return verdict


def _handshake(files: TlsFiles, use: Use, trusted: Path, *, only_valid: bool) -> _Verdict:
    server = presenting_context(ssl.PROTOCOL_TLS_SERVER, files)
    client = presenting_context(ssl.PROTOCOL_TLS_CLIENT, TlsFiles() if use.serves else files)
    verifier: VerifyingContext = client if use.serves else server
    verifier.verify_mode = ssl.CERT_REQUIRED
    verifier.authorities = f"{files.ca_flag} {trusted}"
    load_authorities(verifier, trusted, only_valid=only_valid)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = client.wrap_bio(to_client, to_server)
    serving = server.wrap_bio(to_server, to_client, server_side=True)
    code, reason = 0, ""
    try:
        for side in (dialling, serving) * _FLIGHTS:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        code, reason = error.verify_code, error.verify_message
    except ssl.SSLError:  # only other settings than OpenSSL's defaults allow this kind of key
        return _Verdict()
    session = dialling if use.serves else serving
    names = _names(session) if use.serves and not code else frozenset()
    return _Verdict(tuple(verified_chain(session)), code, reason, names)


def _names(session: ssl.SSLObject) -> frozenset[str]:
    certificate = cast(dict[str, Any], session.getpeercert())
    names = certificate.get("subjectAltName", ())
    return frozenset(name.lower() for kind, name in names if kind in ("DNS", "IP Address"))


def _is_for_other_hosts(names: frozenset[str], former: frozenset[str]) -> bool:
    """Whether no host fits both. Wildcards, and common names instead of names, might fit."""
    is_comparable = bool(names and former) and not any("*" in name for name in names | former)
    return is_comparable and names.isdisjoint(former)
