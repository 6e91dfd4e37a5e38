"""The client port of a member inside a web server."""

from __future__ import annotations

import asyncio
import ssl
from typing import Final

from consensus.errors import ConfigError
from consensus.hosting.ports.port import ClientPort
from consensus.hosting.runner import Runner
from consensus.problems import Code, Problem, advised
from consensus.runtime.logs import get_logger
from consensus.runtime.net.addresses import join_address, split_address
from consensus.runtime.net.http1 import STOP_TIMEOUT_S
from consensus.settings import MemberSettings

log = get_logger(__name__)

RETRY_S: Final = 2.0
_NAME: Final = "client port"


class EmbeddedClientPort(ClientPort):
    """Listens on the peer port's host, and waits if another program has the port.

    The application calls its member directly, so only operators need this port. Losing it must not
    stop the application, whereas a port that strangers could use still prevents the startup.

    Args:
        tls: from the secret or from ``client_tls``. Otherwise the members' certificates apply.
        problems: the member's status lists its values.
    """

    def __init__(
        self,
        runner: Runner,
        settings: MemberSettings,
        number: int,
        tls: ssl.SSLContext | None,
        problems: dict[str, Problem],
        *,
        expects_anonymous: bool,
    ) -> None:
        host, _ = split_address(settings.listen, listen=True)
        super().__init__(
            runner,
            [join_address(host, number)],
            tls or settings.options.get("tls_server"),
            has_secret=settings.secret is not None,
            expects_anonymous=expects_anonymous,
        )
        self._tasks = runner.tasks
        self._problems = problems

    def _listen(self) -> None:
        try:
            super()._listen()
        except ConfigError as error:
            if _NAME not in self._problems:
                self._problems[_NAME] = advised(Code.CLIENT_PORT_CLOSED, str(error))
                log.warning(self._problems[_NAME].text)
        else:
            self._problems.pop(_NAME, None)

    async def start(self) -> None:
        if self.sockets:
            await super().start()
        else:
            self._tasks.start(_NAME, self._start_when_free)

    async def _start_when_free(self) -> None:
        while not self.sockets:
            await asyncio.sleep(RETRY_S)
            self.bind()
        await super().start()

    async def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        self._tasks.cancel(_NAME)
        await super().stop(timeout_s)
