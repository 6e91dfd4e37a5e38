"""Backups in object storage. obstore reads endpoints and credentials from the environment.

All functions that use the network block. No error quotes obstore's message, which can contain a
signed URL, or a response that repeats the request's token.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import posixpath
import re
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

from consensus.errors import ConfigError, StorageError
from consensus.runtime.extras import needs_extra

PART_BYTES: Final = 5 * 1024 * 1024
"""The most data in one request. obstore's timeout of 30 s includes the request's body."""
LISTED_MAX: Final = 5

_SCHEME: Final = re.compile(r"(s3|gs|az):/")
"""``Path`` reduces the two slashes of a URL to one, so both forms are accepted."""
_URL: Final = re.compile(r"(s3|gs|az)://?([\w.-]+)(/[^?#]*)?")
_RETRIES: Final[Any] = {"max_retries": 3, "retry_timeout": timedelta(seconds=60)}
_SAFE_DETAILS: Final = re.compile(
    r"(?<=status code: )\d{3}( [A-Z][a-z]+)*|(?<=<Code>)[A-Za-z]{1,50}(?=</Code>)"
    r"|Connection refused|Network is unreachable|dns error|InvalidCertificate|TimedOut|BadScheme"
    r"|No such file or directory|Permission denied|Account must be specified"
)
"""The parts of obstore's messages that may be shown."""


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

    def upload(self, file: BinaryIO, name: str) -> None:
        """Copy a file into this folder. The object appears only when it is complete."""
        key = posixpath.join(self.key, name)
        with self._store(f"cannot upload {name} to {self}") as store:
            # It may be there from before a restart, and replacing it can need the right to delete.
            with contextlib.suppress(Exception):  # the next request reports a real failure
                if store.head(key)["size"] == os.fstat(file.fileno()).st_size:
                    return
            store.put(key, file, chunk_size=PART_BYTES, max_concurrency=2)

    def download(self, file: BinaryIO) -> None:
        """Copy this object to a file. For a folder, the error names its newest backups.

        The operator has to choose: all members must restore the same backup, and the newest one may
        be from a group that was bootstrapped by accident.
        """
        failed = f"cannot read the backup {self}"
        with self._store(failed) as store:
            size = 0
            with contextlib.suppress(FileNotFoundError):
                size = store.head(self.key)["size"] if self.key else 0
            for start in range(0, size, PART_BYTES):
                file.write(
                    store.get_range(self.key, start=start, end=min(start + PART_BYTES, size))
                )
            if size:
                file.seek(0)
                return
            keys = (each["path"] for page in store.list(self.key or None) for each in page)
            backups = (key for key in keys if key.endswith(".backup"))
            newest = heapq.nlargest(LISTED_MAX, backups, key=posixpath.basename)
        if not newest:
            raise StorageError(
                f"{failed}: it does not exist, or is a folder without backups. Give the URL of "
                "the bucket to list its newest backups"
            )
        urls = "".join(f"\n{self._replace(key=key)}" for key in newest)
        raise StorageError(f"{self} is a folder. Choose a backup; these are the newest:{urls}")

    @contextlib.contextmanager
    def _store(self, failed: str) -> Iterator[Any]:
        """Yield a new client, which reads renewed key files. Errors become ``StorageError``."""
        from obstore.store import from_url

        try:
            yield from_url(f"{self.scheme}://{self.bucket}", retry_config=_RETRIES)
        except Exception as error:
            raise StorageError(f"{failed}: {_reason(error)}") from None


def _reason(error: Exception) -> str:
    if isinstance(error, OSError) and error.strerror:  # of the local file
        return error.strerror
    details = dict.fromkeys(match[0] for match in _SAFE_DETAILS.finditer(str(error)))
    if "BadScheme" in details:
        return "the endpoint has no TLS. Use https://, or set AWS_ALLOW_HTTP=true"
    return ", ".join(details) or type(error).__name__
