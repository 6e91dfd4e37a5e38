"""gRPC's credentials from certificate files that can be renewed at any time."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import grpc

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.security.validity import without_invalid
from kvstore.client.addresses import PemFiles, Tls, channel_credentials, read_files
from kvstore.client.errors import TlsProblem
from kvstore.client.failover import Unreachable

if TYPE_CHECKING:
    from consensus.runtime.security.assessment import Assessment

log = get_logger(__name__)


class RenewedCredentials:
    """Reads the files for each connection, and keeps the last usable ones."""

    def __init__(self) -> None:
        self._usable: PemFiles | None = None
        self._assessment: Assessment | None = None
        self._failure = ""

    def load(self, tls: Tls) -> grpc.ChannelCredentials:
        """Raise ``OSError`` or ``Unreachable`` only if the files have never been usable."""
        files = self._newest_usable(tls)
        if files.ca:  # gRPC may select an expired authority, although its renewal follows
            files = files._replace(ca=without_invalid(files.ca, time.time()))
        return channel_credentials(tls, files)

    def _newest_usable(self, tls: Tls) -> PemFiles:
        try:
            files = read_files(tls)
        except OSError as error:
            if self._usable is None:
                raise
            self._warn(str(error))
            return self._usable
        is_known = files in (self._usable, PemFiles())
        if is_known or not (failure := self._adopt(tls)):
            self._usable = files
            self._failure = ""
            return files
        if self._usable is not None:
            self._warn(failure)
            return self._usable
        if files.ca == b"":  # gRPC may take that for "the system's authorities"
            raise Unreachable(failure, TlsProblem.CERTIFICATE)
        return files  # gRPC accepts some files that Python refuses, such as short keys

    def _adopt(self, tls: Tls) -> str:
        """Return why the present files cannot replace the former ones, or note their assessment."""
        from consensus.runtime.security.assessment import Use, assess
        from kvstore.client.tlserrors import files_of, wrong_file

        if failure := wrong_file(tls):
            return failure
        try:
            assessment = assess(files_of(tls), Use.CLIENT)
        except (ConfigError, OSError) as error:  # a file has changed in the meantime
            return str(error)
        if self._assessment and (reason := assessment.renewal_error(self._assessment, time.time())):
            return reason
        self._assessment = assessment
        return ""

    def _warn(self, failure: str) -> None:
        if failure != self._failure:
            self._failure = failure
            log.warning("a new certificate cannot be used", reason=failure)
