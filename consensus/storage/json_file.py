"""The small JSON files of a data directory."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.runtime.system.file_errors import read_file
from consensus.runtime.system.files import replace_file
from consensus.storage.durable import replace_text, sync_directory, write_private

log = get_logger(__name__)


_DAMAGE: Final = (ValueError, LookupError, TypeError, AttributeError, OverflowError)


class JsonFile(NamedTuple):
    """A kind of file. A member without a directory has no such file, and writes none.

    Args:
        name: its name in the directory.
        remedy: what to do if it is damaged. Without a remedy, a damaged file counts as missing.
        is_synced: False if a power loss may damage the file, or undo its last write.
        indent: as for ``json.dumps``.
    """

    name: str
    remedy: str = ""
    is_synced: bool = True
    indent: int | None = None

    def read[T](self, directory: Path | None, parse: Callable[[Any], T]) -> T | None:
        """Return ``parse`` of the content, or None if the file is missing.

        The file counts as damaged if ``parse`` raises an error of a lookup, type or value.

        Raises:
            StorageError: the file cannot be read; or it is damaged, and has a ``remedy``.
        """
        if directory is None or (data := read_file(path := directory / self.name)) is None:
            return None
        try:
            return parse(json.loads(data))
        except _DAMAGE as error:
            if self.remedy:
                raise StorageError(f"{path} cannot be read: {error}. {self.remedy}") from None
            log.warning(f"ignored {self.name}, which cannot be read", error=repr(error))
            return None

    def write(self, directory: Path | None, content: Any) -> None:
        """Replace the file in one step. It blocks, and raises ``OSError`` if the disk fails."""
        if directory is None:
            return
        path, text = directory / self.name, json.dumps(content, indent=self.indent)
        if self.is_synced:
            replace_text(path, text)
        else:
            write_private(temporary := path.with_name(f"{self.name}.tmp"), text)
            replace_file(temporary, path)

    def remove(self, directory: Path) -> None:
        """Delete the file durably, if it exists. Raises ``StorageError`` if the disk fails."""
        try:
            with contextlib.suppress(FileNotFoundError):
                (directory / self.name).unlink()
                sync_directory(directory)
        except OSError as error:
            raise StorageError(f"data directory {directory} cannot be used: {error}") from None
