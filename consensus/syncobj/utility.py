"""Sends administration commands to a member."""

from __future__ import annotations

import abc
import asyncio
import ssl
from typing import Any

from consensus.syncobj.cluster.loop import TickLoop
from consensus.syncobj.config import SyncObjConf
from consensus.syncobj.net.network import Network, Purpose
from consensus.syncobj.node import Node
from consensus.transport.dialling import unreachable_reason


class UtilityException(Exception):
    """A member did not answer; the message says why."""


class Utility(abc.ABC):
    """A client for administration commands."""

    def __init__(self, password: str | bytes | None = None, timeout: float = 900.0) -> None:
        self._conf = SyncObjConf(password=password, connectionTimeout=timeout)

    @abc.abstractmethod
    def executeCommand(self, node: Node | str, command: list[Any]) -> Any:
        """Return a member's answer to a command such as ``["status"]`` or ``["add", address]``.

        Raises:
            UtilityException: there was no answer within ``timeout`` seconds.
        """


class TcpUtility(Utility):
    """An administration client that opens a new TCP connection for each command."""

    def __init__(
        self,
        password: str | bytes | None = None,
        timeout: float = 900.0,
        *,
        tlsClientContext: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(password, timeout)
        self._conf.tlsClientContext = tlsClientContext

    def executeCommand(self, node: Node | str, command: list[Any]) -> Any:
        network = Network(self._conf, listens=False)
        loop = TickLoop()
        try:
            request = network.request(str(node), Purpose.UTILITY, command)
            return loop.run(asyncio.wait_for(request, self._conf.connectionTimeout))
        except (OSError, ValueError) as error:
            raise UtilityException(f"no answer from {node}: {unreachable_reason(error)}") from error
        finally:
            loop.close(network.close)
