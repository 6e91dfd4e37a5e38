"""A TLS context that follows its certificate and CA files.

OpenSSL cannot remove an authority from a context, and a failed load leaves a context half changed.
So changed files give a new context, which replaces the former only when it is complete. The new
context has new keys for session tickets, so no client of a removed authority resumes a session.
"""

from __future__ import annotations

import os
import ssl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.security.tls import TlsFiles
from consensus.runtime.security.validity import utc_text, validities_in
from consensus.runtime.security.verification import VerifyingContext

log = get_logger("consensus.runtime.renewal")

Version = tuple[bytes | None, ...]
"""The content of each file; None for a file that cannot be read."""


class _Loaded(NamedTuple):
    version: Version
    context: ssl.SSLContext


class RenewingContext(VerifyingContext):
    """Begins each connection with the newest usable files. Open connections continue.

    Any thread may use it. Two threads may both load a change, but a lock could block a forked
    child for good.

    Attributes:
        failure: why the present files cannot be used; empty if they are in use.
    """

    files: TlsFiles
    failure = ""
    _create: Callable[[TlsFiles], ssl.SSLContext]
    _paths: list[Path]
    _loaded: _Loaded

    @classmethod
    def of(
        cls,
        files: TlsFiles,
        create: Callable[[TlsFiles], ssl.SSLContext],
        other_paths: Sequence[Path] = (),
    ) -> Self:
        """Return a context that calls ``create`` now, and after each change of a file.

        Raises:
            ConfigError: the files cannot be used now.
        """
        absolute = files.absolute()  # the program may change its directory
        paths = [*absolute.paths, *other_paths]
        version = _read(paths)  # before the load, so that a change during the load is noticed
        first = create(files)
        context = cls(first.protocol)
        context.check_hostname = first.check_hostname
        context.verify_mode = first.verify_mode
        context.files = absolute
        context._create = create
        context._paths = paths
        context._loaded = _Loaded(version, first)
        return context

    def content(self, path: Path) -> bytes:
        """Return one of ``files`` as it was when the context in use was loaded."""
        return self._loaded.version[self._paths.index(path)] or b""

    def reload(self) -> None:
        """Load the files if they differ from those in use."""
        version = _read(self._paths)
        if version == self._loaded.version:
            self.failure = ""
            return
        try:
            context = self._create(self.files)
            self._check_begun(version)
            self._loaded = _Loaded(version, context)
        except (ConfigError, OSError) as error:
            if str(error) != self.failure:
                log.warning("a new certificate cannot be used", reason=str(error))
            self.failure = str(error)
        else:
            self.failure = ""
            log.info("loaded a new certificate", files=[*map(os.fspath, self._paths)])

    def _check_begun(self, version: Version) -> None:
        """Refuse a new certificate until it is valid. Its issuer's clock may be ahead."""
        path = self.files.cert
        if path is None:
            return
        pem = version[self._paths.index(path)] or b""
        chain = validities_in(pem) if pem != self.content(path) else ()
        if chain and chain[0].begin_s > time.time():
            begin = utc_text(chain[0].begin_s)
            raise ConfigError(f"{self.files.flags[0]}: {path} is not valid before {begin}")

    def wrap_bio(self, *arguments: Any, **keywords: Any) -> ssl.SSLObject:
        self.reload()
        context = self._loaded.context
        if isinstance(context, VerifyingContext):
            context.on_refusal = self.on_refusal
        return context.wrap_bio(*arguments, **keywords)


def _read(paths: Sequence[Path]) -> Version:
    """Return the contents, because a quick renewal can keep a file's size and times."""
    contents: list[bytes | None] = []
    for path in paths:
        try:
            contents.append(path.read_bytes())
        except OSError:
            contents.append(None)
    return tuple(contents)
