"""The replicated state of leases: their granted TTLs and the keys attached to them.

Only the leader knows the remaining TTLs (``kvstore.lease.expiry``).

The table ``leases`` maps the ID of a lease to its TTL. The table ``lease_keys`` maps an ID and a
hash of a key to the key, because keys may be longer than an LMDB key. Methods that read them raise
``Damaged``.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Generator, Iterator
from functools import partial
from itertools import islice
from typing import Final, Protocol

from kvstore.errors import LEASE_EXISTS, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, Status
from kvstore.mvcc.backend import lmdb_errors
from kvstore.mvcc.missing import verify_missing
from kvstore.mvcc.reader import run_to_end
from kvstore.mvcc.records import Damaged, add_checksum, lease_key_name, verify_checksum
from kvstore.mvcc.store import Store

LEASE_TTL_MAX_S: Final = 9_000_000_000
"""etcd's limit."""

MERGE_STEP_KEYS: Final = 1000

_INT64: Final = struct.Struct(">q")
"""The format of IDs and TTLs."""


class LeaseListener(Protocol):
    """Receives changes of leases. ``apply`` calls the methods, so they must return quickly."""

    def granted(self, id: int, ttl_s: int) -> None:
        """A lease was granted."""

    def revoked(self, id: int) -> None:
        """A lease was revoked."""

    def reset(self) -> None:
        """All state was replaced; ``Lessor.leases`` returns the new leases."""


class Lessor:
    """The leases of one store; TTLs are at least ``min_ttl_s``."""

    def __init__(self, store: Store, min_ttl_s: int) -> None:
        self._store = store
        self._min_ttl_s = min_ttl_s
        self.listener: LeaseListener | None = None

    def exists(self, id: int) -> bool:
        """Whether there is a lease with this ID."""
        backend = self._store.backend
        name = _INT64.pack(id)
        stored = backend.txn.get(name, None, backend.leases)
        if stored is None:
            verify_missing(backend.txn, backend.leases, "lease", name)
            return False
        verify_checksum("lease", name, stored)
        return True

    def leases(self) -> Iterator[tuple[int, int]]:
        """Yield (ID, granted TTL in seconds) of every lease."""
        backend = self._store.backend
        with lmdb_errors(self._store.path), backend.txn.cursor(db=backend.leases) as cursor:
            for name, stored in cursor:
                ttl = verify_checksum("lease", name, stored)
                yield _INT64.unpack(name)[0], _INT64.unpack(ttl)[0]

    def iter_keys(self, id: int) -> Iterator[bytes]:
        """Yield the keys of a lease in no particular order; the caller must not write meanwhile."""
        rows = self._store.rows(self._store.backend.lease_keys, _INT64.pack(id))
        for name, stored in filter(None, rows):
            yield verify_checksum("lease key", name, stored)

    def keys(self, id: int) -> list[bytes]:
        """Return the keys of a lease, sorted."""
        return run_to_end(self.keys_steps(id))

    def keys_steps(self, id: int | None = None) -> Generator[None, None, list[bytes]]:
        """Return the keys of a lease, or of all, sorted; changes at a ``yield`` may be missing."""
        prefix = b"" if id is None else _INT64.pack(id)
        runs: list[list[bytes]] = [[]]
        for row in self._store.rows(self._store.backend.lease_keys, prefix):
            if row is None:
                runs[-1].sort()
                runs.append([])
                yield
            else:
                runs[-1].append(verify_checksum("lease key", *row))
        runs[-1].sort()
        merged = heapq.merge(*runs)
        found = list(islice(merged, MERGE_STEP_KEYS))
        while following := list(islice(merged, MERGE_STEP_KEYS)):
            found += following
            yield
        return found

    def is_attached(self, id: int, key: bytes) -> bool:
        """Whether a key is attached to a lease."""
        backend = self._store.backend
        return backend.txn.get(lease_key_name(id, key), None, backend.lease_keys) is not None

    def grant(self, id: int, ttl_s: int) -> int | Status:
        """Create a lease; return its TTL in seconds."""
        if id == 0:
            return LEASE_NOT_FOUND
        if ttl_s > LEASE_TTL_MAX_S:
            return LEASE_TTL_TOO_LARGE
        if self.exists(id):
            return LEASE_EXISTS
        granted_s = max(ttl_s, self._min_ttl_s)
        backend = self._store.backend
        name = _INT64.pack(id)
        backend.txn.put(name, add_checksum(name, _INT64.pack(granted_s)), db=backend.leases)
        if self.listener is not None:
            self.listener.granted(id, granted_s)
        return granted_s

    def remove(self, id: int) -> None:
        """Remove a lease whose keys were deleted."""
        self._store.backend.txn.delete(_INT64.pack(id), db=self._store.backend.leases)
        if self.listener is not None:
            self._store.when_visible(partial(self.listener.revoked, id))

    def attach(self, id: int, key: bytes) -> None:
        """Attach a key to an existing lease."""
        backend = self._store.backend
        name = lease_key_name(id, key)
        backend.txn.put(name, add_checksum(name, key), db=backend.lease_keys)

    def detach(self, id: int, key: bytes) -> None:
        """Detach a key from its lease."""
        backend = self._store.backend
        name = lease_key_name(id, key)
        if not backend.txn.delete(name, db=backend.lease_keys):
            raise Damaged("lease key", name, "missing")
