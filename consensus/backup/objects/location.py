"""Backups in object storage. obstore reads endpoints and credentials from the environment.

All functions that use the network block.
"""

from __future__ import annotations

import contextlib
import heapq
import math
import os
import posixpath
import re
import time
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

from consensus.backup.objects.errors import doubled_bucket, explain, is_rejection, is_unsupported
from consensus.errors import ConfigError, StorageError
from consensus.runtime.extras import needs_extra
from consensus.runtime.logs import get_logger

log = get_logger("consensus.hosting.uploads")

PART_BYTES: Final = 5 * 1024 * 1024
"""The smallest part that S3 allows. obstore's timeout of 30 s includes the request's body."""
PARTS_MAX: Final = 10_000
"""S3's limit for one object. A file that would need more gets larger parts."""
LISTED_MAX: Final = 5

_SCHEME: Final = re.compile(r"(s3|gs|az):/")
"""``Path`` reduces the two slashes of a URL to one, so both forms are accepted."""
_URL: Final = re.compile(r"(s3|gs|az)://?([\w.-]+)(/[^?#]*)?")
_RETRIES: Final[Any] = {"max_retries": 3, "retry_timeout": timedelta(seconds=60)}


def is_url(backup: Path | str) -> bool:
    """Return whether a backup is in object storage.

    A URL that was given as ``backup_directory`` has left local files with such names.
    """
    return bool(_SCHEME.match(str(backup))) and not os.path.isfile(backup)


def name_of(backup: Path | str) -> str:
    """Return the URL or the path of a backup, for a message."""
    return str(Location.parse(backup) if is_url(backup) else backup)


class Location(NamedTuple):
    """An object or a folder in a bucket."""

    scheme: str
    bucket: str
    key: str

    @classmethod
    def parse(cls, url: Path | str) -> Location:
        """Raise ``ConfigError`` if the URL is invalid, or obstore is not installed."""
        if not (match := _URL.fullmatch(str(url))):  # it may contain a password
            raise ConfigError(
                "the URL for backups must look like s3://bucket/path, gs://bucket/path or "
                "az://container/path. Put credentials in environment variables"
            )
        with needs_extra("obstore"):
            import obstore  # noqa: F401
        return cls(match[1], match[2], "/".join(filter(None, (match[3] or "").split("/"))))

    def __str__(self) -> str:
        return f"{self.scheme}://{self.bucket}/{self.key}".removesuffix("/")

    def upload(self, file: BinaryIO, name: str) -> float:
        """Copy a file into this folder, unless it is there. It appears only when it is complete.

        Returns:
            When the store has received the file, in seconds since the epoch.
        """
        key, size = posixpath.join(self.key, name), os.fstat(file.fileno()).st_size

        def put(store: Any) -> None:
            file.seek(0)
            part_bytes = max(PART_BYTES, math.ceil(size / PARTS_MAX))
            # Concurrent parts would share a slow link, and all of them would time out.
            store.put(key, file, chunk_size=part_bytes, max_concurrency=1)

        def put_with_checksum() -> None:
            """Object Lock requires a checksum, but other stores reject it, with any status."""
            try:
                put(self._store(checksum_algorithm="SHA256"))
            except Exception as error:
                if not (is_unsupported(error) or is_rejection(error)):
                    raise
                try:
                    put(store)
                except Exception as second:  # with Object Lock, it is about the missing checksum
                    raise second if is_unsupported(error) else error from None

        with self._explaining(f"cannot upload {name} to {self}"):
            store = self._store()
            # It may be there from before a restart, and replacing it can need the right to delete.
            with contextlib.suppress(Exception):  # the next request reports a real failure
                if (found := store.head(key))["size"] == size:
                    return min(float(found["last_modified"].timestamp()), time.time())
            if self.scheme == "s3":
                put_with_checksum()
            else:
                put(store)
        log.info("uploaded a backup", url=f"{self}/{name}")
        if advice := doubled_bucket(*self):
            log.warning("the backup is not in the configured folder", reason=advice)
        return time.time()

    def download(self, file: BinaryIO) -> None:
        """Copy this object to a file. For a folder, the error names its newest backups.

        The operator has to choose: all members must restore the same backup, and the newest one may
        be from a group that was bootstrapped by accident.
        """
        failed = f"cannot read the backup {self}"
        with self._explaining(failed):
            store, size, denial = self._store(), 0, None
            try:
                size = store.head(self.key)["size"] if self.key else 0
            except FileNotFoundError:
                pass
            except Exception as error:
                # Rights for "shop/*" do not cover "shop", so try to list it. Unlike a HEAD request,
                # a rejected listing also has a reason.
                if not is_rejection(error):
                    raise
                denial = error
            for start in range(0, size, PART_BYTES):
                file.write(
                    store.get_range(self.key, start=start, end=min(start + PART_BYTES, size))
                )
            if size:
                file.seek(0)
                return
            if advice := doubled_bucket(*self):
                raise StorageError(f"{failed}: {advice}")
            keys = (each["path"] for page in store.list(self.key or None) for each in page)
            backups = (key for key in keys if key.endswith(".backup"))
            newest = heapq.nlargest(LISTED_MAX, backups, key=posixpath.basename)
        if denial and not newest:
            raise StorageError(
                f"{failed}: it is a folder without backups, or a file that these credentials "
                f"may not read ({explain(denial, self.scheme)})"
            )
        if not newest:
            raise StorageError(
                f"{failed}: it does not exist, or is a folder without backups. Give the URL of "
                "the group's folder or of the bucket to list its newest backups"
            )
        urls = "".join(f"\n{self._replace(key=key)}" for key in newest)
        raise StorageError(f"{self} is a folder. Choose a backup; these are the newest:{urls}")

    def _store(self, **config: Any) -> Any:
        """Return a new client, which reads renewed key files.

        Do not pass ``client_options``: obstore would then ignore variables such as AWS_TIMEOUT.
        """
        from obstore.store import from_url

        return from_url(f"{self.scheme}://{self.bucket}", retry_config=_RETRIES, **config)

    @contextlib.contextmanager
    def _explaining(self, failed: str) -> Iterator[None]:
        """Replace errors with a ``StorageError`` that is safe to show."""
        try:
            yield
        except KeyboardInterrupt, SystemExit, StorageError:
            raise
        except BaseException as error:  # a panic in obstore's Rust code is not an ``Exception``
            raise StorageError(f"{failed}: {explain(error, self.scheme)}") from None
