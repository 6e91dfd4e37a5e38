"""Rotates log files by size, with the options and file names of etcd's log rotation.

``NAME.log`` is renamed to ``NAME-2026-01-31T23-59-59.000.log`` before a line would exceed its
size. A thread compresses and deletes old files.
"""

from __future__ import annotations

import contextlib
import gzip
import json
import os
import shutil
import stat
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import attrs

from consensus.errors import ConfigError

FLAG: Final = "--log-rotation-config-json"
DEFAULTS: Final = {
    "maxsize": 100,
    "maxage": 0,
    "maxbackups": 0,
    "localtime": False,
    "compress": False,
}
TIME_FORMAT: Final = "%Y-%m-%dT%H-%M-%S.%f"
DAY_S: Final = 86_400


@attrs.frozen(slots=True)
class Rotation:
    """When to rotate a file, and which old ones to keep; an age or a number of 0 keeps all."""

    size_max_bytes: int
    age_max_s: int = 0
    backups_max: int = 0
    local_time: bool = False
    compress: bool = False


def parse_rotation(text: str, warnings: list[str]) -> Rotation:
    """Parse the value of ``--log-rotation-config-json``."""
    try:
        given = json.loads(text or "{}")
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{FLAG} is not valid JSON: {error}") from None
    if not isinstance(given, dict):
        raise ConfigError(f"{FLAG}: expected an object such as {json.dumps(DEFAULTS)}")
    options = dict(DEFAULTS)
    for name, value in given.items():
        default = DEFAULTS.get(name.lower())
        if default is None:
            warnings.append(f"{FLAG}: {name!r} has no effect; known are {', '.join(DEFAULTS)}")
        elif type(value) is type(default) and value >= 0:
            options[name.lower()] = value or default
        elif value is not None:
            expected = "true or false" if default is False else "a whole number from 0 on"
            raise ConfigError(f"{FLAG}: {name} is {json.dumps(value)}; expected {expected}")
    return Rotation(
        options["maxsize"] * 1024**2,
        options["maxage"] * DAY_S,
        options["maxbackups"],
        bool(options["localtime"]),
        bool(options["compress"]),
    )


class RotatingFile:
    """Appends to a regular file, and rotates it. The caller serialises writes."""

    def __init__(self, path: Path, rotation: Rotation) -> None:
        self._path = path.resolve()
        self._rotation = rotation
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._descriptor = _open(self._path, os.O_APPEND, 0o600)
        self._rotated = datetime.min
        self._cleaner = ThreadPoolExecutor(1, "log rotation")
        self._cleaner.submit(self._clean)

    def write(self, data: bytes) -> int:
        """Write a line; if the file cannot be rotated, it grows instead."""
        status = os.fstat(self._descriptor)
        if status.st_size and status.st_size + len(data) > self._rotation.size_max_bytes:
            # RuntimeError: the process is about to exit, and starts no more work in threads.
            with contextlib.suppress(OSError, RuntimeError):
                self._rotate(stat.S_IMODE(status.st_mode))
        return os.write(self._descriptor, data)

    def close(self) -> None:
        """Wait for the work on old files, and close the file."""
        self._cleaner.shutdown()
        os.close(self._descriptor)

    def _now(self) -> datetime:
        return datetime.now(None if self._rotation.local_time else UTC).replace(tzinfo=None)

    def _rotate(self, mode: int) -> None:
        path = self._path
        self._rotated = max(self._now(), self._rotated + timedelta(milliseconds=1))
        stamp = self._rotated.strftime(TIME_FORMAT)[:-3]
        with contextlib.suppress(FileNotFoundError):
            path.rename(path.with_name(f"{path.stem}-{stamp}{path.suffix}"))
        old, self._descriptor = self._descriptor, _open(path, os.O_APPEND, mode)
        os.close(old)
        self._cleaner.submit(self._clean)

    def _clean(self) -> None:
        """Delete and compress old files. What fails is tried again after the next rotation."""
        rotation, backups = self._rotation, self._backups()
        kept = sorted(set(backups.values()), reverse=True)[: rotation.backups_max or None]
        for path, rotated in sorted(backups.items()):
            age_s = (self._now() - rotated).total_seconds()
            with contextlib.suppress(OSError):
                if rotated not in kept or 0 < rotation.age_max_s < age_s:
                    path.unlink()
                elif rotation.compress and path.suffix != ".gz":
                    _compress(path)

    def _backups(self) -> dict[Path, datetime]:
        """Return the old files with the times of their rotation."""
        prefix, suffix = f"{self._path.stem}-", self._path.suffix
        found = {}
        for path in self._path.parent.iterdir():
            name = path.name.removesuffix(".gz")
            if name.startswith(prefix) and name.endswith(suffix):
                with contextlib.suppress(ValueError):
                    stamp = name.removeprefix(prefix).removesuffix(suffix)
                    found[path] = datetime.strptime(stamp, TIME_FORMAT)
        return found


def _open(path: Path, flags: int, mode: int) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | flags, mode)


def _compress(path: Path) -> None:
    """Replace a file by a compressed one. After an interruption, the original is still there."""
    mode = stat.S_IMODE(path.stat().st_mode)
    with open(_open(path.with_name(f"{path.name}.gz"), os.O_TRUNC, mode), "wb") as target:
        with path.open("rb") as source, gzip.GzipFile(path.name, "wb", 6, target) as packed:
            shutil.copyfileobj(source, packed)
        target.flush()
        os.fsync(target.fileno())
    path.unlink()
