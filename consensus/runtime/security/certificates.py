"""The certificates of a member's ports: their TLS contexts, their expiry and their problems."""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from consensus.problems import Code, Problem
from consensus.runtime.logs import get_logger
from consensus.runtime.security.renewal import RenewingContext
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.runtime.security.validity import Validity, utc_text, validities_in

log = get_logger("consensus.runtime.certificates")

CHECK_INTERVAL_S: Final = 5.0
CERTIFICATE_CODES: Final = (
    Code.CERTIFICATE_EXPIRING,
    Code.CERTIFICATE_EXPIRED,
    Code.CERTIFICATE_UNUSABLE,
)

WARNING_SHARE: Final = 0.1
"""The last part of a certificate's life, before which automatic renewals usually happen."""
WARNING_MAX_S: Final = 30 * 86400


class Expiry(NamedTuple):
    """When a certificate ends, and when the warning about that begins, in seconds since 1970."""

    end_s: float
    warning_s: float


class Certificates:
    """The TLS contexts of a member's ports; None for ports without TLS.

    Args:
        client_protocols: those of the client port (ALPN), in order of preference.
        peers_out: the files for connections to peers, if they differ from ``peers``.
        unverified: certificates that the other side does not verify, so that they may expire.
    """

    def __init__(
        self,
        *,
        peers: TlsFiles,
        clients: TlsFiles = TlsFiles(),  # noqa: B008 - it is frozen
        client_protocols: Sequence[str] = (),
        peers_out: TlsFiles | None = None,
        unverified: Collection[Path] = (),
    ) -> None:
        self.clients: RenewingContext | None = None
        self.peers_in: RenewingContext | None = None
        self.peers_out: RenewingContext | None = None
        if not clients.empty:
            create = functools.partial(server_context, protocols=client_protocols)
            self.clients = RenewingContext.of(clients, create)
        if not peers.empty:
            self.peers_in = RenewingContext.of(peers, server_context)
        if peers_out is not None or not peers.empty:
            self.peers_out = RenewingContext.of(peers_out or peers, client_context)
        self._contexts = [each for each in (self.clients, self.peers_in, self.peers_out) if each]
        self._unverified = {path.absolute() for path in unverified}

    async def run(self, *, logs_expiry: bool = True) -> None:
        """Check the files until cancelled, so that the status is current without connections."""
        logged: list[Problem] = []
        while self._contexts:
            problems = list(self._expiry_problems()) if logs_expiry else []
            for problem in problems:
                if problem not in logged:
                    write = log.warning if problem.is_warning else log.error
                    write(problem.text, remedy=problem.remedy)
            logged = problems
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.reload()

    def reload(self) -> None:
        """Load the files that have changed."""
        for context in self._contexts:
            context.reload()

    def expiries(self) -> dict[str, Expiry]:
        """Return the expiry of each certificate and CA file in use, by the flag of the file."""
        found = {}
        for context in self._contexts:
            files = context.files
            cert_flag, _, ca_flag = files.flags
            chain = _validities(context, files.cert)
            if chain and files.cert not in self._unverified:
                found[cert_flag] = min(map(_expiry, chain))
            trusted = _validities(context, files.trusted_ca)
            if trusted and files.trusted_ca not in self._unverified:
                # One authority can be enough, but a new one does not help before it has signed.
                issuers = {each.issuer for each in chain}
                in_use = [each for each in trusted if each.subject in issuers]
                found[ca_flag] = max(map(_expiry, in_use or trusted))
        return found

    def problems(self) -> list[Problem]:
        """Return the certificates that expire or have expired, and the files that are unusable."""
        problems = list(self._expiry_problems())
        for failure in sorted({each.failure for each in self._contexts if each.failure}):
            text = f"the former certificates stay in use, and a restart would fail: {failure}"
            problems.append(Problem(Code.CERTIFICATE_UNUSABLE, text))
        return problems

    def _expiry_problems(self) -> Iterator[Problem]:
        now_s = time.time()
        for flag, expiry in self.expiries().items():
            end = utc_text(expiry.end_s)
            if now_s > expiry.end_s:
                text = f"the certificate of {flag} expired at {end}, so new connections fail"
                yield Problem(Code.CERTIFICATE_EXPIRED, text, [flag])
            elif now_s > expiry.warning_s:
                text = f"the certificate of {flag} expires at {end}"
                yield Problem(Code.CERTIFICATE_EXPIRING, text, [flag])


def _validities(context: RenewingContext, path: Path | None) -> Sequence[Validity]:
    return validities_in(context.content(path)) if path else ()


def _expiry(validity: Validity) -> Expiry:
    life_s = validity.end_s - validity.begin_s
    return Expiry(validity.end_s, validity.end_s - min(WARNING_SHARE * life_s, WARNING_MAX_S))
