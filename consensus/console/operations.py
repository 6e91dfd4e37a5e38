"""What the console's pages ask for. Each operation is a request of an ordinary client."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import Any, Final

from consensus.backup.entries import LogFilter
from consensus.client.client import Client
from consensus.client.json_calls import post_call, raised_by, typed_request
from consensus.client.queues import EXPIRED, PAGE_JOBS, RemoteQueue
from consensus.client.wire import BadRequest
from consensus.console.development import DevelopmentGroup
from consensus.errors import ConsensusError
from consensus.hosting.ports.routing import Request, Route
from consensus.report.serialization import to_json

CHARACTERS_MAX: Final = 100_000
_JOB_COMMANDS: Final = ("retry_failed", "discard_failed", "discard_item")

Answer = dict[str, Any]


class ConsoleOperations:
    """The ``routes`` of a console; those that control processes exist only with ``development``.

    ``may_command`` only tells the pages which buttons to offer. The members check each request.
    """

    def __init__(
        self,
        client: Client,
        timeout_s: float,
        development: DevelopmentGroup | None = None,
        *,
        may_command: bool = True,
    ) -> None:
        self._may_command = may_command
        self._client = client
        self._timeout_s = timeout_s
        self._development = development
        self.routes: dict[str, Route] = {
            "report": self._report,
            "timers": self._timers,
            "jobs": self._jobs,
            "failing-jobs": self._failing_jobs,
            "job-causes": self._job_causes,
            "change-jobs": self._change_jobs,
            "log": self._log,
            "browse": partial(self._forward, "/browse"),
            "methods": self._methods,
            "query": partial(self._call, "/query"),
            "command": partial(self._call, "/propose"),
        }
        if development is not None:
            for action in (development.kill, development.start_member, development.output):
                self.routes[action.__name__] = partial(_control, action)
            self.routes["reset"] = partial(_reset, development)

    async def _report(self, _: Request) -> Answer:
        """A group that does not answer is no failure: the page still shows its processes."""
        try:
            answer: Answer = {"report": (await self._client.report()).to_json()}
        except ConsensusError as error:
            answer = {"error": str(error)}
        return {**answer, "development": self._development and self._development.describe()}

    async def _timers(self, _: Request) -> Answer:
        return {"timers": to_json(await self._client.list_timers(timeout_s=self._timeout_s))}

    def _queue(self, request: Request) -> RemoteQueue:
        if not isinstance(name := request.get("queue"), str):
            raise BadRequest("'queue' must be the name of a queue")
        return RemoteQueue(self._client._get_dispatcher(), name, self._timeout_s)

    async def _jobs(self, request: Request) -> Answer:
        queue, state = self._queue(request), request.get("state", "")
        jobs = await queue.page(state, request.get("after") or 0)
        return {
            "jobs": [{**job, "item": _as_text(job["item"])} for job in jobs],
            "has_more": len(jobs) == PAGE_JOBS and bool(await queue.page(state, jobs[-1]["id"])),
            "may_command": self._may_command,
        }

    async def _failing_jobs(self, request: Request) -> Answer:
        found = await self._queue(request).failures(request.get("state", ""))
        return {
            "ids": [each.id for each in found],
            "expired": [each.id for each in found if each.cause == EXPIRED],
        }

    async def _job_causes(self, request: Request) -> Answer:
        return {"causes": await self._queue(request).causes()}

    async def _change_jobs(self, request: Request) -> Answer:
        command, ids = request.get("command"), request.get("ids")
        if command not in _JOB_COMMANDS or not isinstance(ids, list) or len(ids) > PAGE_JOBS:
            raise BadRequest(f"pass a 'command' for jobs, and up to {PAGE_JOBS} 'ids'")
        state = str(request.get("state"))
        results, unknown, error = await self._queue(request).change(command, state, ids)
        return {"results": results, "unknown": unknown, "error": error and str(error)}

    async def _log(self, request: Request) -> Answer:
        names = ("command", "contains", "kind", "end_index", "last")
        where = LogFilter(**{name: request[name] for name in names if request.get(name, "") != ""})
        entries = await self._client.read_log(where, self._timeout_s)
        shown = [{**each.to_json(), "arguments": _as_text(each.arguments)} for each in entries]
        return {"entries": shown}

    async def _methods(self, request: Request) -> Answer:
        return {**await self._forward("/methods", request), "may_command": self._may_command}

    async def _forward(self, path: str, request: Request) -> Answer:
        fields = {name: request[name] for name in request}
        return await post_call(self._client, path, fields, self._timeout_s)

    async def _call(self, path: str, request: Request) -> Answer:
        typed = request.get("arguments", {})
        if not isinstance(typed, dict) or not all(type(each) is str for each in typed.values()):
            raise BadRequest("'arguments' must be an object of texts")
        body = typed_request(request.get("method"), typed)
        answer = await post_call(self._client, path, body, self._timeout_s)
        status, result = answer["outcome"], answer["result"]
        if raised := raised_by(answer):
            status, result = raised, result[raised]
        return {"status": status, "index": answer.get("index"), "text": _as_text(result, indent=2)}


async def _control(action: Any, request: Request) -> Answer:
    return {"text": await action(request.get("name"))}


async def _reset(development: DevelopmentGroup, _: Request) -> Answer:
    await asyncio.shield(development.reset())  # also if the page is closed meanwhile
    return {}


def _as_text(value: Any, indent: int | None = None) -> str:
    """Return JSON for the page to show as it is, because JavaScript would round large integers."""
    text = json.dumps(value, ensure_ascii=False, indent=indent)
    return text if len(text) <= CHARACTERS_MAX else f"{text[:CHARACTERS_MAX]}…"
