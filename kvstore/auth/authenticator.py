"""Determines the user of a call by its token or client certificate.

The result is a ``Caller``. It is replicated with a command and checked when the command is applied;
reads are checked against the state that they read.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final, Protocol

from kvstore.auth.signed import SignedTokens
from kvstore.auth.store import AuthStore
from kvstore.auth.tokens import SimpleTokens, command_index_of
from kvstore.errors import AUTH_OLD_REVISION, INVALID_AUTH_TOKEN, EtcdError, Status
from kvstore.pb.command_pb2 import Caller, Command

TOKEN_FIELDS: Final = (b"token", b"authorization")
"""Metadata with a token: gRPC clients send the first, those of the JSON gateway the second."""
BEARER: Final = "bearer "


class Call(Protocol):
    """The part of a call that identifies its client."""

    @property
    def metadata(self) -> Mapping[bytes, bytes]:
        """The request's headers."""

    @property
    def certificate_name(self) -> str:
        """The common name of the client's verified certificate; empty if there is none."""


class Authenticator:
    """Determines the users of one member's calls, and is the listener of its ``AuthStore``.

    Args:
        certificates: whether a client certificate identifies a user.
        command_index: returns the index of the last command that this member has applied.
        catch_up: returns after this member has applied everything that is committed now.
    """

    def __init__(
        self,
        auth: AuthStore,
        tokens: SimpleTokens | SignedTokens,
        *,
        certificates: bool,
        command_index: Callable[[], int],
        catch_up: Callable[[], Awaitable[object]],
    ) -> None:
        self._auth = auth
        self.tokens = tokens
        self._certificates = certificates
        self._command_index = command_index
        self._catch_up = catch_up
        self.permission_listeners: set[Callable[[], None]] = set()
        """Called inside ``apply`` when permissions have changed."""

    # -- AuthListener ----------------------------------------------------------------------------

    def token_issued(self, token: str, user: str, revision: int) -> None:
        """Add a simple token."""
        if isinstance(self.tokens, SimpleTokens):
            self.tokens.add(token, user, revision)

    def permissions_changed(self) -> None:
        """Call the permission listeners."""
        if not self._auth.enabled and isinstance(self.tokens, SimpleTokens):
            self.tokens.clear()
        for listener in tuple(self.permission_listeners):
            listener()

    # -- calls -----------------------------------------------------------------------------------

    def identify(self, call: Call) -> Caller:
        """Return the caller, whose user is empty if the call names none."""
        token = token_of(call.metadata)
        if token is None:
            name = call.certificate_name if self._certificates else ""
            return Caller(user=name, auth_revision=self._auth.revision) if name else Caller()
        found = self.tokens.find(token)
        if found is None:
            raise EtcdError(INVALID_AUTH_TOKEN)
        user, revision = found
        if isinstance(self.tokens, SignedTokens):
            if revision > self._auth.revision:  # No change of users would invalidate it.
                raise EtcdError(AUTH_OLD_REVISION)
            return Caller(user=user, auth_revision=revision)
        record = self._auth.users.get(user)
        if record is None or record.since > revision:
            raise EtcdError(INVALID_AUTH_TOKEN)
        return Caller(user=user, auth_revision=self._auth.revision)

    async def set_caller(self, command: Command, call: Call | None) -> bool:
        """Set a command's caller to the user of ``call``, or without a call to this member.

        Returns whether the caller has changed; raises the errors of ``authorize``.
        """
        if call is None:
            caller = Caller(member=True)
        else:
            await self.sync_token(call)
            caller = self.identify(call) if self._auth.enabled else Caller()
        if command.caller == caller:
            return False
        command.caller.CopyFrom(caller)
        return True

    async def sync_token(self, call: Call) -> None:
        """If another member has issued the call's token, wait until this member knows it.

        Raises:
            ConsensusError: no quorum answered in time.
        """
        token = token_of(call.metadata)
        if token is None:
            return
        if isinstance(self.tokens, SignedTokens):
            found = self.tokens.find(token)
            behind = found is not None and found[1] > self._auth.revision
        else:
            behind = (command_index_of(token) or 0) > self._command_index()
        if behind:
            await self._catch_up()

    @contextmanager
    def pin_token(self, call: Call) -> Iterator[None]:
        """Prevent the call's token from expiring during the block."""
        token = token_of(call.metadata)
        if token is None or isinstance(self.tokens, SignedTokens):
            yield
        else:
            with self.tokens.pinned(token):
                yield

    async def authorize(
        self, call: Call, check: Callable[..., Status | None], *arguments: object
    ) -> None:
        """If authentication is enabled, call ``check`` with the arguments and the caller.

        Raises:
            EtcdError: the refusal that ``check`` has returned, or INVALID_AUTH_TOKEN.
            ConsensusError: see ``sync_token``.
        """
        if not self._auth.enabled:
            return
        await self.sync_token(call)
        if self._auth.enabled:
            refusal = check(*arguments, self.identify(call))
            if refusal is not None:
                raise EtcdError(refusal)


def token_of(metadata: Mapping[bytes, bytes]) -> str | None:
    """Return the token in a call's metadata, or None."""
    for field in TOKEN_FIELDS:
        value = metadata.get(field)
        if value is not None:
            token = value.decode("latin-1")
            return token[len(BEARER) :] if token.lower().startswith(BEARER) else token
    return None
