"""What an embedded member and an embedded cluster share: their lifetime and their clients."""

from __future__ import annotations

import abc
import atexit
import os
import threading
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Final, Self

from consensus.errors import ConsensusError, Stopped
from consensus.runtime.concurrency.threads import in_thread, open_in_thread
from consensus.runtime.system import require_unix
from kvstore import client as clients  # Its names load gRPC only when they are used.

START_TIMEOUT_S: Final = 60.0


class Embedded(abc.ABC):
    """One or more members that run between ``start`` and ``stop``."""

    def __init__(self, client_options: Mapping[str, Any] | None) -> None:
        require_unix("an embedded kvstore")
        self._client_options = dict(client_options or {})
        self._client: clients.Client | None = None
        self._async_client: clients.AsyncClient | None = None
        self._cleanup: ExitStack | None = None
        self._process = os.getpid()
        # Protects the fields above. It is not held while a start waits for other members, and it
        # is reentrant because a signal handler may call ``stop``.
        self._lock = threading.RLock()

    @property
    @abc.abstractmethod
    def endpoints(self) -> list[str]:
        """The URLs for clients, such as ``["http://127.0.0.1:24817"]``."""

    @property
    def client(self) -> clients.Client:
        """A blocking client for ``endpoints``. It is closed by ``stop``."""
        with self._lock:
            cleanup = self._require_started()
            if self._client is None:
                self._client = clients.Client(self.endpoints, **self._client_options)
                cleanup.callback(self._client.close)
            return self._client

    @property
    def async_client(self) -> clients.AsyncClient:
        """An asyncio client for ``endpoints``.

        If you used ``async with`` to start the member or cluster, the client is closed when the
        block ends. Otherwise, close it yourself.
        """
        with self._lock:
            self._require_started()
            if self._async_client is None:
                self._async_client = clients.AsyncClient(self.endpoints, **self._client_options)
            return self._async_client

    def start(self, *, wait: bool = True) -> None:
        """Start running. The members run until you call ``stop`` or the process exits.

        Args:
            wait: whether to call ``wait_ready``. If that fails, nothing is left running.

        Raises:
            ConfigError: a setting is invalid, or a port is in use.
            StorageError: the data directory cannot be used.
            TimeoutError: a quorum of members did not start in time.
        """
        with self._lock, ExitStack() as cleanup:
            if self._cleanup is not None:
                raise ConsensusError("kvstore was started already: call stop() first")
            self._process = os.getpid()
            self._launch(cleanup)
            atexit.register(self.stop)
            self._cleanup = cleanup.pop_all()
        if wait:
            try:
                self.wait_ready()
            except BaseException:
                self.stop()
                raise

    @abc.abstractmethod
    def wait_ready(self) -> None:
        """Block until clients are served. It raises the same errors as ``start``."""

    def stop(self) -> None:
        """Stop running, and remove temporary data.

        You can call this method from any thread, and more than once. In a forked child process, it
        does nothing.
        """
        if self._process != os.getpid():
            return
        with self._lock:
            cleanup = self._cleanup
            self._cleanup = None
            self._client = None
            self._async_client = None
            if cleanup is not None:
                atexit.unregister(self.stop)
                cleanup.close()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.stop()
        if kind is None:
            self._raise_failure()

    async def __aenter__(self) -> Self:
        await open_in_thread(lambda: self.start(wait=False), lambda _: self.stop())
        try:
            await in_thread(self.wait_ready)
        except BaseException:
            await in_thread(self.stop)
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            await self._close_async_clients()
        finally:
            await in_thread(self.__exit__, kind)

    async def _close_async_clients(self) -> None:
        if self._async_client is not None:
            await self._async_client.close()

    def _require_started(self) -> ExitStack:
        if self._cleanup is None:
            raise Stopped("kvstore does not run: use a `with` statement or start()")
        return self._cleanup

    @abc.abstractmethod
    def _launch(self, cleanup: ExitStack) -> None:
        """Begin the start without waiting, and add to ``cleanup`` what undoes it."""

    @abc.abstractmethod
    def _raise_failure(self) -> None:
        """Raise the error that has ended a member, unless the program has received it."""
