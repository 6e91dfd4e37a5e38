"""The HTTP endpoints /health, /livez, /readyz, /version, /metrics and /debug/vars of etcd."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qs

from consensus.errors import ConsensusError
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.system.host import descriptor_limit
from consensus.types import Consistency
from kvstore.errors import EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.context import ServerContext
from kvstore.rpc.downgrade import cluster_version
from kvstore.version import ETCD_VERSION

Receive = Callable[[], Awaitable[dict[str, Any]]]
Send = Callable[[dict[str, Any]], Awaitable[None]]
Header = tuple[bytes, bytes]
Check = Callable[[], Awaitable[str]]
"""Returns why a health check has failed; empty if it has passed."""

TEXT: Final = b"text/plain; charset=utf-8"
JSON: Final = b"application/json"
NOSNIFF: Final = (b"x-content-type-options", b"nosniff")
PATHS: Final = ("/health", "/version", "/metrics", "/debug/vars")
CHECK_TIMEOUT_S: Final = 2.0
HEALTH_CHECK_KEY: Final = b"health"
ALARMS: Final = {"NOSPACE": pb.NOSPACE, "CORRUPT": pb.CORRUPT}


async def respond(
    send: Send, code: int, body: bytes, content_type: bytes = TEXT, headers: tuple[Header, ...] = ()
) -> None:
    """Send a whole response."""
    fields = [(b"content-type", content_type), (b"content-length", b"%d" % len(body)), *headers]
    await send({"type": "http.response.start", "status": code, "headers": fields})
    await send({"type": "http.response.body", "body": body, "more_body": False})


def client_host(scope: Mapping[str, Any]) -> str:
    """Return the client's address without its port; empty if it is unknown."""
    client = scope.get("client")
    return client[0] if client else ""


def compact_json(value: Any) -> bytes:
    """Return JSON without spaces."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


class HttpEndpoints:
    """Serves the endpoints; ``metrics`` returns the metrics page and its content type."""

    def __init__(
        self,
        context: ServerContext,
        metrics: Callable[[], Awaitable[tuple[bytes, bytes]]],
        tasks: TaskSupervisor,
    ) -> None:
        self._context = context
        self._metrics = metrics
        self._tasks = tasks
        self._live: Mapping[str, Check] = {
            "serializable_read": self._check_alive,
            "background_tasks": self._check_background_tasks,
        }
        self._ready: Mapping[str, Check] = {
            "data_corruption": self._check_corruption,
            "serializable_read": partial(self._check_read, Consistency.SERIALIZABLE),
            "linearizable_read": partial(self._check_read, Consistency.LINEARIZABLE),
            "non_learner": self._check_non_learner,
            "background_tasks": self._check_background_tasks,
        }

    async def __call__(
        self, scope: dict[str, Any], send: Send, headers: tuple[Header, ...] = ()
    ) -> None:
        """Serve one request."""
        path = scope["path"]
        query = parse_qs(scope["query_string"].decode("ascii", "replace"), keep_blank_values=True)
        probe = path.split("/")[1] if path.startswith("/") else ""
        if path not in PATHS and probe not in ("livez", "readyz"):
            await self._not_found(send, headers)
        elif scope["method"] not in ("GET", "HEAD"):
            allow = (b"allow", b"GET")
            await respond(send, 405, b"Method Not Allowed\n", TEXT, (allow, NOSNIFF, *headers))
        elif path == "/health":
            reason = await self._health_problem(query)
            self._context.health_successes += not reason
            self._context.health_failures += bool(reason)
            body = compact_json({"health": "false" if reason else "true", "reason": reason})
            await respond(send, 503 if reason else 200, body, TEXT, headers)
        elif path == "/version":
            cluster = cluster_version(self._context)
            versions = {"etcdserver": ETCD_VERSION, "etcdcluster": cluster, "storage": cluster}
            await respond(send, 200, compact_json(versions), JSON, headers)
        elif path == "/debug/vars":
            await respond(send, 200, compact_json(self._variables()), JSON, headers)
        elif path == "/metrics":
            page, content_type = await self._metrics()
            await respond(send, 200, page, content_type, headers)
        else:
            await self._probe(send, path, query, headers)

    def _variables(self) -> dict[str, Any]:
        """Return /debug/vars, without the arguments of the program: they may contain passwords."""
        status = self._context.node.status()
        engine = status.engine
        return {
            "cmdline": sys.argv[:1],
            "file_descriptor_limit": descriptor_limit(),
            "raft.status": {
                "id": engine.node_id,
                "term": engine.term,
                "commit": engine.commit_index,
                "lead": engine.leader or "0",
                "raftState": f"State{engine.role.name.title().replace('_', '')}",
                "applied": status.applied_index,
            },
        }

    async def _not_found(self, send: Send, headers: tuple[Header, ...]) -> None:
        await respond(send, 404, b"404 page not found\n", TEXT, (NOSNIFF, *headers))

    async def _health_problem(self, query: Mapping[str, list[str]]) -> str:
        """Return the reason for which /health fails, in the words of etcd; empty if healthy."""
        context, excluded = self._context, query.get("exclude", [])
        raised = {alarm.alarm for alarm in context.machine.alarms.get()}
        for name, kind in ALARMS.items():
            if kind in raised and name not in excluded:
                return f"ALARM {name}"
        if query.get("serializable", [""])[0] == "true":
            problem = await self._check_alive()
        elif context.node.status().engine.leader is None:
            return "RAFT NO LEADER"
        else:
            problem = await self._check_read(Consistency.LINEARIZABLE)
        if problem:
            return f"RANGE ERROR:{problem}"
        if problem := await self._check_background_tasks():
            return f"BACKGROUND TASK FAILING:{problem}"
        if (errors := context.certificate_errors()) and "CERTIFICATE" not in excluded:
            return f"CERTIFICATE:{errors[0]}"
        return ""

    async def _probe(
        self,
        send: Send,
        path: str,
        query: Mapping[str, list[str]],
        headers: tuple[Header, ...],
    ) -> None:
        """Serve /livez or /readyz as Kubernetes expects, or one of their checks by its name."""
        _, probe, *rest = path.split("/")
        checks = self._live if probe == "livez" else self._ready
        if rest and rest != [""]:
            if len(rest) > 1 or rest[0] not in checks:
                await self._not_found(send, headers)
                return
            checks = {rest[0]: checks[rest[0]]}
        excluded = {part for value in query.get("exclude", []) for part in value.split(",")}
        lines, failed = [], False
        for name, check in checks.items():
            if name in excluded:
                lines.append(f"[+]{name} excluded: ok\n")
            elif problem := await check():
                failed = True
                lines.append(f"[-]{name} failed: {problem}\n")
            else:
                lines.append(f"[+]{name} ok\n")
        if failed:
            body = f"{''.join(lines)}{probe} check failed\n"
        elif "verbose" in query:
            body = f"{''.join(lines)}ok\n"
        else:
            body = "ok\n"
        code = 503 if failed else 200
        await respond(send, code, body.encode(), TEXT, (NOSNIFF, *headers))

    async def _check_alive(self) -> str:
        """Accept a member that waits for the state of its group, because a restart cannot help."""
        node = self._context.node
        if not node.engine.has_state and not node.status().halted:
            return ""
        return await self._check_read(Consistency.SERIALIZABLE)

    async def _check_read(self, consistency: Consistency) -> str:
        request = pb.RangeRequest(key=HEALTH_CHECK_KEY, count_only=True)
        try:
            async with asyncio.timeout(CHECK_TIMEOUT_S):
                await self._context.read(request, consistency, None)
        except TimeoutError:
            return f"no answer from a quorum in {CHECK_TIMEOUT_S:g} s"
        except (ConsensusError, EtcdError) as error:
            return str(error) or type(error).__name__
        return ""

    async def _check_corruption(self) -> str:
        return "alarm activated: CORRUPT" if self._context.machine.alarms.corrupt else ""

    async def _check_background_tasks(self) -> str:
        failing = ", ".join(self._tasks.failing)
        return f"{failing} (the log has the reason)" if failing else ""

    async def _check_non_learner(self) -> str:
        return "the member is a learner" if self._context.is_learner else ""
