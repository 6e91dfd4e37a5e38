"""Exchanges the credentials of HTTP basic authentication for a token of the v3 API."""

from __future__ import annotations

import base64
import hashlib
import secrets
from typing import Final

from kvstore.errors import AUTH_FAILED, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.v2http.request import Request

TOKENS_MAX: Final = 1024


class BasicAuth:
    """Keeps tokens until users or roles change, because comparing a password is slow."""

    def __init__(self) -> None:
        self._salt = secrets.token_bytes(16)
        self._tokens: dict[tuple[int, bytes], str] = {}

    async def log_in(self, request: Request) -> None:
        """Add a token to a request with credentials; raise ``EtcdError`` if they are wrong."""
        auth = request.context.machine.auth
        scheme, _, credentials = request.metadata.get(b"authorization", b"").partition(b" ")
        if not auth.enabled or scheme.lower() != b"basic":
            return
        key = (auth.revision, hashlib.sha256(self._salt + credentials).digest())
        token = self._tokens.get(key)
        if token is None or request.context.authenticator.tokens.find(token) is None:
            try:
                name, _, password = base64.b64decode(credentials).decode().partition(":")
            except ValueError:
                raise EtcdError(AUTH_FAILED) from None
            response = await request.invoke(pb.AuthenticateRequest(name=name, password=password))
            if len(self._tokens) >= TOKENS_MAX:
                self._tokens.clear()
            token = self._tokens[key] = response.token
        request.metadata[b"token"] = token.encode()
