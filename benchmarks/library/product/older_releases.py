"""Lets the product example run on a release of Raftyard from before ``AsgiMiddleware``."""

from fastapi.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

import consensus


class StandIn:
    """Has only the lifespan and the probes."""

    def __init__(self, app: ASGIApp, replica: consensus.Replica, client_port: int) -> None:
        self._app, self._replica = app, replica

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            async with self._replica:
                await self._app(scope, receive, send)
        elif scope["path"].startswith("/health/"):
            health = await self._replica.health.aio()
            passes = getattr(health, scope["path"].removeprefix("/health/"))
            await JSONResponse({}, 200 if passes else 503)(scope, receive, send)
        else:
            await self._app(scope, receive, send)


def add_middleware_if_missing() -> bool:
    """Call this before the example is imported. Return whether the release is an older one."""
    if is_older := not hasattr(consensus, "AsgiMiddleware"):
        vars(consensus)["AsgiMiddleware"] = StandIn
    return is_older
