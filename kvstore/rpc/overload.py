"""The timeouts of writes that wait in the queue of an overloaded member.

A write that need not wait has the server's timeout, and its client's deadline cancels it. A write
that must wait gets a timeout that ends shortly before the deadline. The node can then pass over it
if too little time is left, and "too many requests" arrives while the client still listens.

Any other failure at such a timeout is not reported: the call ends at its deadline, as in etcd. It
must not end earlier with DEADLINE_EXCEEDED, because etcd's client would send the write again.
"""

from __future__ import annotations

import time
from typing import Final

from consensus.errors import ConsensusError, ProposalDropped, QueueFull
from kvstore.errors import TIMEOUT, EtcdError

MARGIN_SHARE: Final = 0.1
"""The timeout leaves this share of the client's time for the response. Slow transactions block the
event loop, so reading a request and sending its rejection can take as long as several of them."""
STEP_S: Final = 0.02
"""Timeouts are rounded down to such steps, so that writes that arrive together can share one."""


def timeout_before(ends_s: float, server_timeout_s: float) -> float:
    """Return the timeout for a write whose deadline is ``ends_s`` (``time.monotonic``)."""
    timeout_s = (1 - MARGIN_SHARE) * (ends_s - time.monotonic())
    if timeout_s >= server_timeout_s:
        return server_timeout_s
    return max(timeout_s // STEP_S, 1) * STEP_S


def reported_error(
    error: ConsensusError, began_s: float, timeout_s: float, server_timeout_s: float
) -> Exception | None:
    """Return the error for the client of a write that has waited; None to await its deadline."""
    if isinstance(error, QueueFull) or time.monotonic() < began_s + timeout_s - STEP_S / 2:
        return error
    if timeout_s < server_timeout_s:
        return None
    # Commits have stalled, which is not the "leader changed" of other dropped commands.
    return EtcdError(TIMEOUT) if type(error) is ProposalDropped else error
