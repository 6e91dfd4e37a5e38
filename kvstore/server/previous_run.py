"""Records fatal errors that end the process, for its next start.

The store is mapped into memory. If the disk cannot read a page, or damage leads beyond the end of
the file, the process ends with SIGBUS or SIGSEGV. ``faulthandler`` then writes the error into a
file of the data directory. At the next start the whole store is checked before it serves. If the
process ends in the same way during that check, although the file can be read, the store is damaged.
"""

from __future__ import annotations

import faulthandler
import os
from pathlib import Path
from typing import Final

from consensus.runtime.system.file_errors import file_error, read_file

CHECKING: Final = b"checking the store\n"
SERVING: Final = b"serving\n"
_FATAL: Final = "Fatal Python error: "
_FILE_BYTES_MAX: Final = 64 * 1024


class PreviousRun:
    """Reads the file that the previous process left, and writes that of this one.

    Attributes:
        fatal_error: the error that ended the previous process ("Bus error"), or "".
        was_checking: whether that happened while it checked the store.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fd = -1
        text = (read_file(path) or b"")[:_FILE_BYTES_MAX]
        lines = text.decode(errors="replace").splitlines()
        fatal = [line for line in lines if line.startswith(_FATAL)]
        self.fatal_error = fatal[0].removeprefix(_FATAL).strip() if fatal else ""
        self.was_checking = bool(fatal) and text.startswith(CHECKING)

    def close(self) -> None:
        """Remove the file: this process ended without a fatal error."""
        if self._fd >= 0:
            faulthandler.disable()
            os.close(self._fd)
            self._fd = -1
            self._path.unlink(missing_ok=True)

    def record(self, stage: bytes) -> None:
        """Record that this process checks the store, or serves."""
        try:
            if self._fd < 0:
                flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
                self._fd = os.open(self._path, flags, 0o600)
            os.ftruncate(self._fd, 0)
            os.write(self._fd, stage)
        except OSError as error:
            raise file_error(f"{self._path} cannot be written", error) from None
        faulthandler.enable(self._fd, all_threads=False)
