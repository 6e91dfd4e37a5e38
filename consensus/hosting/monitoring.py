"""The routes for probes and Prometheus."""

from __future__ import annotations

from http import HTTPStatus

from consensus.hosting import metrics
from consensus.hosting.operations import LocalOperations
from consensus.hosting.routing import HttpRouter, Response, json_response
from consensus.hosting.runner import Runner
from consensus.operations import Health


class MonitoringApplication(HttpRouter):
    """Serves health and metrics.

    Args:
        shows_problems: whether responses have the texts of problems, which may quote user data.
    """

    def __init__(self, runner: Runner, *, shows_problems: bool = False) -> None:
        super().__init__()
        self._runner = runner
        self._operations = LocalOperations(runner)
        self._shows_problems = shows_problems
        self.routes |= {
            ("GET", "/livez"): self._live,
            ("GET", "/readyz"): self._ready,
            ("GET", "/health"): self._health,
            ("GET", "/metrics"): self._metrics,
        }

    async def _live(self, _: None) -> Response:
        return json_response(_status(self._runner.is_live), {"live": self._runner.is_live})

    async def _ready(self, _: None) -> Response:
        health = await self._operations.health()
        return json_response(_status(health.ready), self._describe(health))

    async def _health(self, _: None) -> Response:
        health = await self._operations.health()
        return json_response(_status(health.healthy), self._describe(health))

    async def _metrics(self, _: None) -> Response:
        return Response((await self._operations.metrics()).encode(), metrics.CONTENT_TYPE)

    def _describe(self, health: Health) -> dict[str, object]:
        problems = {"problems": health.problems} if self._shows_problems else {}
        return {"live": health.live, "ready": health.ready, "healthy": health.healthy, **problems}


def _status(is_good: bool) -> HTTPStatus:
    return HTTPStatus.OK if is_good else HTTPStatus.SERVICE_UNAVAILABLE
