"""A member of kvstore in a thread of a Python program."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from consensus.errors import Removed, Stopped
from kvstore.embed.base import START_TIMEOUT_S, Embedded
from kvstore.embed.settings import embedded_config
from kvstore.embed.thread import MemberThread
from kvstore.flags.urls import parse_url


class EmbeddedMember(Embedded):
    """A kvstore member that runs inside your process. Use it with ``with`` or ``async with``.

    Without arguments, you get a single-member cluster on free loopback ports, with temporary data.
    If you stop and restart the member, it keeps its endpoint unless another program has taken the
    port.

    If an error halts the member, ``wait_stopped`` raises that error. If you do not call that
    method, the error is raised when the block ends.

    Args:
        *flags: command-line arguments for ``kvstore``, such as ``"--name=a"``.
        environment: the ``ETCD_*`` variables to read, such as ``os.environ``.
        client_options: the arguments of ``client`` and ``async_client``, such as ``tls``.
        start_timeout_s: how long startup waits for a quorum. None waits indefinitely.
        **settings: command-line flags as keyword arguments, with underscores for hyphens, such as
            ``data_dir="a.etcd"``.

    >>> with EmbeddedMember() as member:
    ...     member.client.put("/config/title", "hello")
    """

    def __init__(
        self,
        *flags: str,
        environment: Mapping[str, str] | None = None,
        client_options: Mapping[str, Any] | None = None,
        start_timeout_s: float | None = START_TIMEOUT_S,
        **settings: Any,
    ) -> None:
        super().__init__(client_options)
        self._flags = [str(flag) for flag in flags]
        self._environment = environment or {}
        self._start_timeout_s = start_timeout_s
        self._settings = settings
        self._thread: MemberThread | None = None
        self._reported: Exception | None = None

    @property
    def name(self) -> str:
        """The member's name in its cluster."""
        return self._last_run().config.name

    @property
    def data_dir(self) -> Path:
        """The member's data directory."""
        return self._last_run().config.data_dir

    @property
    def endpoints(self) -> list[str]:
        """The advertised URLs for clients, such as ``["http://127.0.0.1:24817"]``."""
        return list(self._last_run().config.advertise_client_urls)

    @property
    def host(self) -> str:
        """The host of the first endpoint."""
        return parse_url(self.endpoints[0], "advertise-client-urls").host

    @property
    def port(self) -> int:
        """The port of the first endpoint."""
        return parse_url(self.endpoints[0], "advertise-client-urls").port

    @property
    def is_running(self) -> bool:
        """Whether the member was started, and has neither been stopped nor halted."""
        return self._thread is not None and not self._thread.has_ended

    @property
    def is_leader(self) -> bool:
        """Whether the member considers itself the Raft leader.

        It may have been replaced without knowing it yet.
        """
        return self.is_running and self._last_run().is_leader()

    def wait_ready(self) -> None:
        """Block until the member serves clients. It raises the same errors as ``start``."""
        with self._reporting():
            self._last_run().wait_ready(self._start_timeout_s)

    def wait_stopped(self, timeout_s: float | None = None) -> bool:
        """Block until the member has stopped. Return False if the timeout expires first.

        Raises:
            Removed: the member was removed from its cluster.
            Halted: the member has stopped to protect its data.
        """
        with self._reporting():
            return self._last_run().wait_ended(timeout_s)

    def _launch(self, cleanup: ExitStack) -> None:
        former_url = self.endpoints[0] if self._thread else ""
        config = embedded_config(
            self._flags, self._settings, self._environment, cleanup, former_url
        )
        self._thread = MemberThread(config)
        cleanup.callback(self._thread.stop)

    def _last_run(self) -> MemberThread:
        if self._thread is None:
            raise Stopped("the member was not started: use a `with` statement or start()")
        return self._thread

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._reported = error
            raise

    def _raise_failure(self) -> None:
        failure = self._last_run().failure
        # As for the command, a removal is an orderly end.
        if failure and failure is not self._reported and not isinstance(failure, Removed):
            raise failure
