"""The certificates of a member's ports: their TLS contexts, their expiry and their problems."""

from __future__ import annotations

import asyncio
import functools
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final

import attrs

from consensus.problems import Code, Problem, Severity
from consensus.runtime.logs import get_logger
from consensus.runtime.security.assessment import Assessment, Listed, Use
from consensus.runtime.security.connections import VerifiedConnections
from consensus.runtime.security.renewal import RenewingContext
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.runtime.security.validity import UNKNOWN, Validity, utc_text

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
            self.clients = RenewingContext.of(clients, create, use=Use.CLIENT_PORT)
        if not peers.empty:
            self.peers_in = RenewingContext.of(peers, server_context, use=Use.PEER_PORT)
        if peers_out is not None or not peers.empty:
            self.peers_out = RenewingContext.of(
                peers_out or peers, client_context, use=Use.TO_PEERS
            )
        self._contexts = [each for each in (self.clients, self.peers_in, self.peers_out) if each]
        self._connections = [
            VerifiedConnections(each) for each in self._contexts if each.files.trusted_ca
        ]
        self._unverified = {path.absolute() for path in unverified}

    async def run(self, *, logs_expiry: bool = True) -> None:
        """Check the files until cancelled, so that the status is current without connections."""
        logged: list[Problem] = []
        while self._contexts:
            problems = self._problems_in_use() if logs_expiry else []
            for problem in problems:
                if problem not in logged:
                    write = log.warning if problem.is_warning else log.error
                    write(problem.text, remedy=problem.remedy)
            logged = problems
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.reload()
            for connections in self._connections:
                connections.close_distrusted()

    def reload(self) -> None:
        """Load the files that have changed."""
        for context in self._contexts:
            context.reload()

    def expiries(self) -> dict[str, Validity]:
        """Return the life of the needed certificate that ends first, by the flag of its file."""
        now_s = time.time()
        needed = [each for files in self._assessments() for each in files.needed(now_s)]
        needed.sort(key=lambda each: each.validity.end_s, reverse=True)
        return {each.flag: each.validity for each in needed if each.validity != UNKNOWN}

    def problems(self) -> list[Problem]:
        """Return the problems of the files in use, and the changed files that are unusable."""
        problems = self._problems_in_use()
        for failure in sorted({each.failure for each in self._contexts if each.failure}):
            text = f"the former certificates stay in use, but not after a restart: {failure}"
            problems.append(Problem(Code.CERTIFICATE_UNUSABLE, text))
        return problems

    def _problems_in_use(self) -> list[Problem]:
        now_s = time.time()
        found = [each for files in self._assessments() for each in _problems_of(files, now_s)]
        return list(dict.fromkeys(found))  # both directions between peers have the same files

    def _assessments(self) -> Iterator[Assessment]:
        for context in self._contexts:
            assessment = context.assessment
            if context.files.cert in self._unverified:
                assessment = attrs.evolve(assessment, own=(), chain=(), chain_error="", ca_error="")
            if context.files.trusted_ca in self._unverified:
                assessment = attrs.evolve(assessment, authorities=())
            yield assessment


def _problems_of(assessment: Assessment, now_s: float) -> Iterator[Problem]:
    errors = list(assessment.errors(now_s))
    for flag, reason, is_expiry in errors:
        code = Code.CERTIFICATE_EXPIRED if is_expiry else Code.CERTIFICATE_UNUSABLE
        yield Problem(code, f"{reason}, so new connections fail", [flag], Severity.ERROR)
    if not errors and assessment.use.is_mutual and (warning := assessment.peer_warning()):
        yield Problem(Code.CERTIFICATE_UNUSABLE, warning, [assessment.files.cert_flag])
    needed = assessment.needed(now_s)
    needed_ders = {each.der for each in needed}
    others = (*assessment.own, *assessment.authorities)
    for each in needed:
        if _is_near_end(each, now_s) and now_s < each.validity.end_s:
            text = f"{each.name} expires at {utc_text(each.validity.end_s)}"
            yield Problem(Code.CERTIFICATE_EXPIRING, text, [each.flag])
    for each in others:
        if each.der not in needed_ders and _is_near_end(each, now_s):
            verb = "expires" if now_s < each.validity.end_s else "expired"
            end = utc_text(each.validity.end_s)
            text = f"{each.name} {verb} at {end}, and some connections may depend on it"
            yield Problem(Code.CERTIFICATE_EXPIRING, text, [each.flag])


def _is_near_end(certificate: Listed, now_s: float) -> bool:
    """Whether the end is close, before or after. Bundles keep roots that expired long ago."""
    begin_s, end_s = certificate.validity
    return abs(end_s - now_s) < min(WARNING_SHARE * (end_s - begin_s), WARNING_MAX_S)
