"""Exchanges the credentials of HTTP basic authentication for a token of the v3 API."""

from __future__ import annotations

import base64
from typing import Final

from consensus.types import Consistency
from kvstore.errors import AUTH_FAILED, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.auth import AuthService
from kvstore.v2http.request import Request

TOKENS_MAX: Final = 1024


class BasicAuth:
    """Keeps each user's token until users or roles change, because a new one costs a log entry.

    The password of every request still waits in the queue of logins. If a correct one were answered
    sooner, a client could guess without limit, by abandoning each request that has to wait.
    """

    def __init__(self, service: AuthService) -> None:
        self._service = service
        self._tokens: dict[tuple[int, str], str] = {}

    async def log_in(self, request: Request) -> None:
        """Add a token to a request with credentials; raise ``EtcdError`` if they are wrong."""
        auth = request.context.machine.auth
        scheme, _, credentials = request.metadata.get(b"authorization", b"").partition(b" ")
        if not auth.enabled or scheme.lower() != b"basic":
            return
        try:
            name, _, password = base64.b64decode(credentials).decode().partition(":")
        except ValueError:
            raise EtcdError(AUTH_FAILED) from None
        revision, token = auth.revision, None
        if await self._service.matches(name, password, request.client_host):
            token = self._tokens.get((revision, name))
        else:  # this member may not know a new password yet
            await request.context.wait_readable(Consistency.LINEARIZABLE)
            if auth.revision == revision:
                raise EtcdError(AUTH_FAILED)
        if token is None or request.context.authenticator.tokens.find(token) is None:
            response = await request.invoke(pb.AuthenticateRequest(name=name, password=password))
            token = response.token
            if len(self._tokens) >= TOKENS_MAX:
                self._tokens.clear()
            if auth.revision == revision:  # otherwise the token may be for another password
                self._tokens[revision, name] = token
        request.metadata[b"token"] = token.encode()
