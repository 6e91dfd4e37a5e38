"""uvicorn's WebSocket protocol, for connections that close while their application runs."""

from __future__ import annotations

from typing import Any

from uvicorn.protocols.utils import ClientDisconnected
from uvicorn.protocols.websockets.wsproto_impl import WSProtocol

from consensus.runtime.net.http1 import cancellable


class WebSocketConnection(WSProtocol):
    """Treats a closing connection as lost.

    ``connection_lost`` runs only in a later event-loop iteration. Until then uvicorn would continue
    the handshake, and raise errors about its state.
    """

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.app = cancellable(self.app)

    def shutdown(self) -> None:
        if not self.transport.is_closing():
            super().shutdown()

    async def send(self, message: Any) -> None:
        if self.transport.is_closing():
            self.handshake_complete = True  # so the application may end without one
            raise ClientDisconnected
        await super().send(message)
