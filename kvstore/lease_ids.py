"""The IDs that the server and the client choose for new leases."""

from __future__ import annotations

import secrets
from typing import Final

_LOWEST: Final = 10**16
"""An ID has at least 17 decimal digits, which would exceed 64 bits as hexadecimal digits.

kvctl accepts both notations, and would take a shorter decimal ID for that of another lease.
"""
_LIMIT: Final = 2**62
"""IDs stay below those that ``kvstore.v2.leases`` gives to directories."""


def new_lease_id() -> int:
    """Return a random ID for a lease."""
    return _LOWEST + secrets.randbelow(_LIMIT - _LOWEST)
