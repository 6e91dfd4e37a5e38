"""How the web examples answer a call that has failed."""

from consensus import (
    Halted,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    Refused,
    Stopped,
)


def status_and_headers(error: Exception) -> tuple[int, dict[str, str]]:
    """Clients retry after 429 and 503, so these two must mean that nothing has changed."""
    if isinstance(error, Refused):
        return 409, {}
    if isinstance(error, QueueFull):
        return 429, {"Retry-After": "1"}
    if isinstance(error, ProposalDropped | ReadFailed | Halted | Stopped):
        return 503, {}
    if isinstance(error, OutcomeUnknown):  # a retry could count the visit twice
        return 504, {}
    return 500, {}
