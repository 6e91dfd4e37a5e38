"""A TLS context that follows its certificate and CA files.

OpenSSL cannot remove an authority from a context, and a failed load leaves a context half changed.
So changed files give a new context, which replaces the former only when it is complete. The new
context has new keys for session tickets, so no client of a removed authority resumes a session.
For the same reason, a context is also replaced when the certificate of one of its clients expires.
"""

from __future__ import annotations

import math
import os
import ssl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.security.assessment import Assessment, Use, assess
from consensus.runtime.security.tls import TlsFiles
from consensus.runtime.security.verification import VerifyingContext
from consensus.runtime.user_files import read_key_file

log = get_logger("consensus.runtime.renewal")

Version = tuple[bytes | None, ...]
"""The content of each file; None for a file that cannot be read."""


RETRY_S: Final = 5.0
"""How long refused files are not assessed again, which takes several handshakes."""
ROUNDING_S: Final = 2.0
"""Releases of OpenSSL differ by a second in when a certificate is valid."""


class _Loaded(NamedTuple):
    """A context, which is outdated at ``until_s``, when one of its certificates begins or ends."""

    version: Version
    context: ssl.SSLContext
    assessment: Assessment
    until_s: float

    def is_current(self, now_s: float) -> bool:
        if isinstance(self.context, VerifyingContext) and now_s >= self.context.sessions_end_s:
            return False
        return now_s < self.until_s


class _Refusal(NamedTuple):
    version: Version = ()
    reason: str = ""
    until_s: float = 0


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
    _refusal = _Refusal()

    @classmethod
    def of(
        cls,
        files: TlsFiles,
        create: Callable[[TlsFiles], ssl.SSLContext],
        other_paths: Sequence[Path] = (),
        use: Use = Use.CLIENT,
    ) -> Self:
        """Return a context that calls ``create`` now, and after each change of a file.

        Raises:
            ConfigError: the files cannot be used now.
        """
        absolute = files.absolute()  # the program may change its directory
        paths = [*absolute.paths, *other_paths]
        version = _read(paths)  # before the load, so that a change during the load is noticed
        loaded = _load(version, files, create, use)
        first = loaded.context
        context = cls(first.protocol)
        context.check_hostname = first.check_hostname
        context.verify_mode = first.verify_mode
        context.files = absolute
        context._create = create
        context._paths = paths
        context._loaded = loaded
        return context

    @property
    def assessment(self) -> Assessment:
        """That of the files in use."""
        return self._loaded.assessment

    def reload(self) -> None:
        """Load the files if they differ from those in use, or if their context is outdated."""
        version, former, now_s = _read(self._paths), self._loaded, time.time()
        is_changed = version != former.version
        if not is_changed and former.is_current(now_s):
            self.failure = ""
            return
        if version == self._refusal.version and now_s < self._refusal.until_s:
            self._fail(self._refusal.reason)
            return
        try:
            loaded = _load(version, self.files, self._create, former.assessment.use)
        except ConfigError as error:
            self._fail(str(error))
            return
        if _read(self._paths) != version:  # the assessment may be of other files than the context
            return
        if is_changed and (reason := loaded.assessment.renewal_error(former.assessment, now_s)):
            self._refusal = _Refusal(version, reason, min(now_s + RETRY_S, loaded.until_s))
            self._fail(reason)
            return
        self._loaded, self._refusal, self.failure = loaded, _Refusal(), ""
        if is_changed:
            log.info("loaded a new certificate", files=[*map(os.fspath, self._paths)])

    def _fail(self, reason: str) -> None:
        if reason != self.failure:
            log.warning("a new certificate cannot be used", reason=reason)
        self.failure = reason

    def wrap_bio(self, *arguments: Any, **keywords: Any) -> ssl.SSLObject:
        self.reload()
        context = self._loaded.context
        if isinstance(context, VerifyingContext):
            context.on_refusal, context.on_connection = self.on_refusal, self.on_connection
        return context.wrap_bio(*arguments, **keywords)


def _load(
    version: Version, files: TlsFiles, create: Callable[[TlsFiles], ssl.SSLContext], use: Use
) -> _Loaded:
    now_s = time.time()  # before the load, so that an expiry during the load is noticed
    try:
        context = create(files)
        assessment = assess(files, use)
    except OSError as error:  # a file has changed in the meantime
        raise ConfigError(f"{', '.join(files.flags)}: {error}") from None
    listed = (*assessment.own, *assessment.authorities)
    changes_s = [
        at_s + late_s for each in listed for at_s in each.validity for late_s in (0, ROUNDING_S)
    ]
    until_s = min((at_s for at_s in changes_s if at_s > now_s), default=math.inf)
    return _Loaded(version, context, assessment, until_s)


def _read(paths: Sequence[Path]) -> Version:
    """Return the contents, because a quick renewal can keep a file's size and times."""
    contents: list[bytes | None] = []
    for path in paths:
        try:
            contents.append(read_key_file(path))
        except OSError:
            contents.append(None)
    return tuple(contents)
