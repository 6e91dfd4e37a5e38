"""The IDs of the leases that are the time to live of a directory.

The expiry of such a lease removes the directory's keys. A v3 client may also attach a key such as
``/a/`` to a lease, which must not remove ``/a/b``. So the IDs begin with bits that ``new_lease_id``
never chooses, and that another client's random ID has once in eight million times.
"""

from __future__ import annotations

import secrets
from typing import Final

_RANDOM_BITS: Final = 40
_PREFIX: Final = int.from_bytes(b"dir")
DIRECTORY_LEASES: Final = range(_PREFIX << _RANDOM_BITS, (_PREFIX + 1) << _RANDOM_BITS)


def new_directory_lease() -> int:
    """Return a random ID for the lease of a directory."""
    return _PREFIX << _RANDOM_BITS | secrets.randbits(_RANDOM_BITS)


def is_directory_lease(lease: int) -> bool:
    """Return whether ``new_directory_lease`` could have returned this ID."""
    return lease in DIRECTORY_LEASES
