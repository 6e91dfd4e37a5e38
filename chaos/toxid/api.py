"""Toxiproxy's HTTP API as an ASGI application.

Paths, fields, status codes and errors (``{"error": text, "status": code}``) are those of Toxiproxy
2.12. Unlike Toxiproxy, unknown attributes of a toxic, negative numbers and a toxicity outside 0..1
are refused. Additions: ``POST /partition`` changes many proxies at one instant (Toxiproxy needs a
call for each, so that a partition passes through smaller ones), ``GET /effects`` returns how often
each toxic, cut or stall affected a proxy, and ``GET /metrics`` always has the byte counters.
``POST /populate`` also sets the ``toxics`` of each proxy, which Toxiproxy ignores.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any, Final

from chaos.toxid.registry import ApiError, LinkState, Registry, new_toxic
from chaos.toxid.toxics import Toxic

VERSION: Final = "2.12.0"
"""The version of Toxiproxy whose API this is."""
IMPLEMENTATION: Final = "toxid"
BODY_BYTES_MAX: Final = 1024 * 1024

Scope = dict[str, Any]
Receive = Callable[[], Awaitable[dict[str, Any]]]
Send = Callable[[dict[str, Any]], Awaitable[None]]


def application(registry: Registry) -> Callable[[Scope, Receive, Send], Awaitable[None]]:
    """Return the ASGI application that serves ``registry``."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        try:
            status, body = await _respond(registry, scope, receive)
        except ApiError as error:
            status, body = error.status, {"error": error.message, "status": error.status}
        content_type, content = b"application/json", json.dumps(body).encode()
        if isinstance(body, str):
            content_type, content = b"text/plain; version=0.0.4", body.encode()
        headers = [
            (b"content-type", content_type),
            (b"content-length", str(len(content)).encode()),
        ]
        if status == 204:
            headers, content = [], b""
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": content})

    return app


async def _respond(registry: Registry, scope: Scope, receive: Receive) -> tuple[int, Any]:
    """Execute a request; return a status, and a JSON value, text, or None."""
    headers = {name.lower(): value for name, value in scope["headers"]}
    if headers.get(b"user-agent", b"").startswith(b"Mozilla/"):
        raise ApiError(403, "User agent not allowed")
    method = scope["method"]
    body = await _read(receive) if method in ("POST", "PATCH") else None
    match method, scope["path"].split("/")[1:]:
        case "GET", ["version"]:
            return 200, {"version": VERSION, "implementation": IMPLEMENTATION}
        case "GET", ["metrics"]:
            return 200, _metrics(registry)
        case "GET", ["effects"]:
            return 200, {name: dict(proxy.effects) for name, proxy in registry.proxies.items()}
        case "POST", ["reset"]:
            await registry.reset()
            return 204, None
        case "POST", ["partition"]:
            return 200, await _partition(registry, body)
        case "POST", ["populate"]:
            return 201, await _populate(registry, body)
        case "GET", ["proxies"]:
            return 200, {name: proxy.as_json() for name, proxy in registry.proxies.items()}
        case "POST", ["proxies"]:
            return 201, (await registry.create(*_proxy_fields(body))).as_json()
        case "GET", ["proxies", name]:
            return 200, registry.proxy(name).as_json()
        case (("POST" | "PATCH"), ["proxies", name]):
            proxy = registry.proxy(name)
            listen = _field(body, "listen", str, proxy.listen)
            upstream = _field(body, "upstream", str, proxy.upstream)
            enabled = _field(body, "enabled", bool, proxy.enabled)
            await registry.update(proxy, listen, upstream, enabled)
            return 200, proxy.as_json()
        case "DELETE", ["proxies", name]:
            registry.delete(registry.proxy(name))
            return 204, None
        case "GET", ["proxies", name, "toxics"]:
            return 200, registry.proxy(name).as_json()["toxics"]
        case "POST", ["proxies", name, "toxics"]:
            proxy = registry.proxy(name)
            return 200, registry.add_toxic(proxy, _toxic(body)).as_json()
        case "GET", ["proxies", name, "toxics", toxic_name]:
            return 200, registry.toxic(registry.proxy(name), toxic_name).as_json()
        case (("POST" | "PATCH"), ["proxies", name, "toxics", toxic_name]):
            proxy, attributes = registry.proxy(name), _field(body, "attributes", dict, {})
            toxicity = _toxicity(body, None)
            return 200, registry.update_toxic(proxy, toxic_name, toxicity, attributes).as_json()
        case "DELETE", ["proxies", name, "toxics", toxic_name]:
            registry.remove_toxic(registry.proxy(name), toxic_name)
            return 204, None
        case _, (
            ["version" | "metrics" | "effects" | "reset" | "partition" | "populate" | "proxies"]
            | ["proxies", _]
            | ["proxies", _, "toxics"]
            | ["proxies", _, "toxics", _]
        ):
            raise ApiError(405, "method not allowed")
    raise ApiError(404, "page not found")


async def _read(receive: Receive) -> Any:
    """Read and decode a request's body; None if it is empty."""
    body, more = b"", True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise ApiError(400, "bad request body: the client disconnected")
        body += message.get("body", b"")
        if len(body) > BODY_BYTES_MAX:
            raise ApiError(413, f"bad request body: more than {BODY_BYTES_MAX} bytes")
        more = message.get("more_body", False)
    try:
        return json.loads(body) if body else None
    except ValueError as error:
        raise ApiError(400, f"bad request body: {error}") from error


def _metrics(registry: Registry) -> str:
    """Return the byte counters in Prometheus' text format."""
    lines = []
    for metric, field in (
        ("toxiproxy_proxy_received_bytes_total", "received_bytes"),
        ("toxiproxy_proxy_sent_bytes_total", "sent_bytes"),
    ):
        lines.append(f"# TYPE {metric} counter")
        for proxy in registry.proxies.values():
            for stream, traffic in proxy.traffic.items():
                labels = (
                    f'direction="{stream}",proxy="{proxy.name}",'
                    f'listener="{proxy.listen}",upstream="{proxy.upstream}"'
                )
                lines.append(f"{metric}{{{labels}}} {getattr(traffic, field)}")
    return "\n".join(lines) + "\n"


async def _populate(registry: Registry, body: Any) -> dict[str, Any]:
    if not isinstance(body, list):
        raise ApiError(400, "bad request body: it should be a JSON list of proxies")
    wanted = [_proxy_fields(entry, f" at proxy {n}") for n, entry in enumerate(body, 1)]
    listed = [list(map(_toxic, _field(entry, "toxics", list, []))) for entry in body]
    proxies = await registry.populate(wanted)
    for proxy, toxics in zip(proxies, listed, strict=True):
        for toxic in toxics:
            if toxic.name in proxy.toxics:
                proxy.remove_toxic(toxic.name)
            proxy.add_toxic(toxic)
    return {"proxies": [proxy.as_json() for proxy in proxies]}


def _toxic(body: Any) -> Toxic:
    return new_toxic(
        _field(body, "type", str, ""),
        _field(body, "name", str, ""),
        _field(body, "stream", str, "downstream"),
        _toxicity(body, 1.0) or 0.0,
        _field(body, "attributes", dict, {}),
    )


async def _partition(registry: Registry, body: Any) -> dict[str, Any]:
    links = _field(body, "links", dict, {})
    states = {state.value: state for state in LinkState}
    for name, state in links.items():
        if not isinstance(state, str) or state not in states:
            raise ApiError(
                400, f"bad request body: {name}: {state!r} should be one of {', '.join(states)}"
            )
    instant_ns = await registry.partition({name: states[state] for name, state in links.items()})
    return {"links": links, "monotonic_ns": instant_ns}


def _field(body: Any, name: str, kind: type, default: Any) -> Any:
    """Return a field of a JSON object, which must have a type; ``default`` if it is missing."""
    if not isinstance(body, dict):
        raise ApiError(400, "bad request body: it should be a JSON object")
    value = {key.lower(): each for key, each in body.items()}.get(name)  # any case, as in Go
    if value is None:
        return default
    if kind is float and type(value) is int:
        return float(value)
    if type(value) is not kind:
        raise ApiError(400, f"bad request body: {name} should be of type {kind.__name__}")
    return value


def _toxicity(body: Any, default: float | None) -> float | None:
    value: float | None = _field(body, "toxicity", float, default)
    if value is not None and not 0.0 <= value <= 1.0:
        raise ApiError(400, "bad request body: toxicity should be between 0 and 1")
    return value


def _proxy_fields(body: Any, where: str = "") -> tuple[str, str, str, bool]:
    """Return the name, listen address, upstream address and state of a proxy to create."""
    name, upstream = (_field(body, field, str, "") for field in ("name", "upstream"))
    for field, value in (("name", name), ("upstream", upstream)):
        if not value:
            raise ApiError(400, f"missing required field: {field}{where}")
    return name, _field(body, "listen", str, ""), upstream, _field(body, "enabled", bool, True)
