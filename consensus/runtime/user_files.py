"""Reads the files and the standard input that users give to a program.

Text is UTF-8, with or without a byte order mark. No other encoding is guessed. Every read has a
limit, so that a wrong path, such as that of a backup, cannot exhaust the memory.

Unusable content raises ``OSError``, as an unreadable file does, so a caller handles both in one
place. Its ``strerror`` has the cause and the remedy, and the caller adds the name of the input.
The functions for a flag do that themselves, and raise ``ConfigError``.
"""

from __future__ import annotations

import codecs
import errno
import io
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final

from consensus.errors import ConfigError

MIB: Final = 1024 * 1024
INPUT_BYTES_MAX: Final = 256 * MIB
"""The limit for a value, a line or a document. It is twice the largest request to kvstore."""
KEY_FILE_BYTES_MAX: Final = 16 * MIB
UTF_16_MARKS: Final = codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE


def read_all(stream: IO[bytes], limit: int = INPUT_BYTES_MAX) -> bytes:
    """Return the rest of a stream."""
    data = bytearray()
    while chunk := stream.read(io.DEFAULT_BUFFER_SIZE):  # ``read(limit)`` would allocate the limit
        data += chunk
        if len(data) > limit:
            raise _too_large("it", limit)
    return bytes(data)


def read_bytes(path: Path | str, limit: int = INPUT_BYTES_MAX) -> bytes:
    """Return the content of a file."""
    with open(path, "rb") as file:
        try:
            return read_all(file, limit)
        except OSError as error:
            error.filename = str(path)
            raise


def read_key_file(path: Path | str) -> bytes:
    """Return the content of a file with a secret, a key, certificates or revocation lists."""
    data = read_bytes(path, KEY_FILE_BYTES_MAX)
    if data.startswith(UTF_16_MARKS):
        raise OSError(errno.EILSEQ, "it is UTF-16: save it as UTF-8", str(path))
    return data


def read_secret_file(path: Path | str, flag: str, *, may_be_empty: bool = False) -> bytes:
    """Return the content of the file that a flag names, without surrounding white space."""
    try:
        content = read_key_file(path).strip()
    except OSError as error:
        raise ConfigError(f"{flag}: cannot read {path}: {error.strerror}") from None
    if not (content.removeprefix(codecs.BOM_UTF8) or may_be_empty):
        raise ConfigError(f"{flag}: {path} is empty")
    return content


def read_password(path: Path | None) -> str | None:
    """Return the content of ``--peer-password-file``, or None without that flag.

    A byte order mark is part of the password. PySyncObj accepts only one password, so a member that
    removed the mark could not talk to the members of 0.12 that have the same file.
    """
    if path is None:
        return None
    try:
        return read_secret_file(path, "--peer-password-file").decode()
    except UnicodeError:
        raise ConfigError(f"--peer-password-file: {path} is not UTF-8: save it as UTF-8") from None


def read_text(path: Path | str) -> str:
    """Return the text of a file, with a line feed after each line."""
    return "".join(f"{line}\n" for line in text_lines(io.BytesIO(read_bytes(path))))


def text_lines(stream: IO[bytes]) -> Iterator[str]:
    """Yield the lines of a stream without their endings, each as soon as it has arrived."""
    number = 0
    while data := stream.readline(INPUT_BYTES_MAX + 1):
        if len(data) > INPUT_BYTES_MAX:
            raise _too_large(f"line {number + 1}", INPUT_BYTES_MAX)
        # Universal newlines would turn CR CR LF into two lines, and blank lines can matter.
        for line in [data.rstrip(b"\r\n")] if data.endswith(b"\n") else data.splitlines():
            number += 1
            try:
                yield line.decode("utf-8-sig")
            except UnicodeDecodeError:
                cause = f"line {number} is not UTF-8: save the text as UTF-8, not UTF-16 or Latin-1"
                raise OSError(errno.EILSEQ, cause) from None


def _too_large(subject: str, limit: int) -> OSError:
    cause = f"{subject} has more than {limit} bytes: check that it is the right file"
    return OSError(errno.EFBIG, cause)
