"""The records of who has administered a member through its client port, and who has tried to.

Anybody can cause a refusal, so those records are limited. Nothing in a record comes from a request:
routes and reasons are this program's and OpenSSL's own words. The only text of a client is the
subject of a certificate that a trusted CA has signed.
"""

from __future__ import annotations

import asyncio
import ssl
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from consensus.runtime.logs import get_logger
from consensus.runtime.net.addresses import join_address
from consensus.runtime.net.sockets import client_host
from consensus.runtime.security.rights import identity_of

log = get_logger("consensus.administration")

PERIOD_S: Final = 60.0
RECORDS_MAX: Final = 20
"""Records of one kind in a period. As many hosts are counted separately in its summary."""

_REASONS: Final = {
    "CALLBACK_FAILED": "it has another secret or credential, or none",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has no certificate",
    "HTTP_REQUEST": "it does not use TLS",
    "WRONG_VERSION_NUMBER": "it does not use TLS",
}


class LimitedRecords:
    """Logs each distinct record once in a period, and the number of the others at its end.

    So a client that keeps retrying does not use up the records that other clients need.
    """

    def __init__(self, event: str) -> None:
        self._event = event
        self._logged: set[tuple[str, ...]] = set()
        self._omitted: Counter[str] = Counter()
        self._timer: asyncio.TimerHandle | None = None

    def add(self, address: Any, **fields: str) -> None:
        """Log or count a record. ``address`` is that of the client's socket."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        host = client_host(address[0]) if address else "unknown"
        key = host, *fields.values()
        if key not in self._logged and len(self._logged) < RECORDS_MAX:
            self._logged.add(key)
            log.warning(self._event, peer=_peer(address), **fields)
        else:
            has_room = host in self._omitted or len(self._omitted) < RECORDS_MAX
            self._omitted[host if has_room else "others"] += 1

    def end_period(self) -> None:
        """Log the number of omitted records."""
        if self._timer is not None:
            self._timer.cancel()
        if omitted := self._omitted:
            log.warning("omitted records", of=self._event, count=omitted.total(), hosts={**omitted})
        self._logged, self._omitted, self._timer = set(), Counter(), None


class Audit:
    """The records of one port. Failed handshakes cannot displace those of denied requests."""

    def __init__(self) -> None:
        self._denials = LimitedRecords("denied request")
        self._failures = LimitedRecords("failed authentication")

    def permitted(self, request: str, address: Any, identity: Mapping[str, str]) -> None:
        """Record an administrative request. ``identity`` is the result of ``identity_of``."""
        log.info("administrative request", request=request, peer=_peer(address), **identity)

    def denied(self, request: str, address: Any, identity: Mapping[str, str]) -> None:
        """Record a request for a known route that its client may not make."""
        self._denials.add(address, request=request, **identity)

    def denied_operation(self, operation: str, transport: asyncio.BaseTransport) -> None:
        """Record a denied operation of a Python client."""
        self.denied(operation, transport.get_extra_info("peername"), identity_of(transport))

    def failed_handshake(self, address: Any, error: ssl.SSLError) -> None:
        """Record a client that TLS has rejected."""
        self._failures.add(address, reason=_reason(error))

    def close(self) -> None:
        """Log the counts that are still due."""
        self._denials.end_period()
        self._failures.end_period()


def _peer(address: Any) -> str:
    return join_address(client_host(address[0]), address[1]) if address else "unknown"


def _reason(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        # The advice in parentheses can quote a field of the untrusted certificate.
        return f"its certificate is not accepted: {error.verify_message.partition(' (')[0]}"
    code = getattr(error, "reason", None) or type(error).__name__
    return _REASONS.get(code) or f"TLS failed: {code.lower().replace('_', ' ')}"
