"""TLS contexts that trust only the certificates that were loaded into them.

Packages replace ``ssl.SSLContext``, before or after this module is imported. The class of
truststore, which pip-system-certs installs at each start of Python, adds the system's authorities
at each handshake, and ignores ``sni_callback`` and ``sslobject_class``. So no context with a secret
or a CA is created through that name.
"""

from __future__ import annotations

import _ssl
import ssl
from typing import TYPE_CHECKING, Any, Final

from consensus.errors import ConfigError

_NATIVE: Final[Any] = vars(_ssl)["_SSLContext"]

if TYPE_CHECKING:
    _Original = ssl.SSLContext
else:
    _Original = next(kind for kind in _NATIVE.__subclasses__() if kind.__module__ == "ssl")


def _setting(name: str) -> Any:
    """Return a property of the original class, whose own setter recurses after a replacement."""
    return property(getattr(_Original, name).__get__, getattr(_NATIVE, name).__set__)


class StandardContext(_Original):
    """The context of the standard library, whatever ``ssl.SSLContext`` is now."""

    maximum_version = _setting("maximum_version")
    minimum_version = _setting("minimum_version")
    options = _setting("options")
    verify_flags = _setting("verify_flags")
    verify_mode = _setting("verify_mode")

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            """The class for which asyncio, uvloop and httpx test with ``isinstance``."""
            return ssl.SSLContext


def check_server_context(
    context: ssl.SSLContext | None, argument: str, error: type[Exception] = ConfigError
) -> None:
    """Reject a program's context that seems to verify clients, but admits anybody.

    With ``post_handshake_auth``, a TLS 1.3 server asks for a certificate only when the program
    calls ``verify_client_post_handshake``, which no port does.
    """
    if context is not None and context.verify_mode != ssl.CERT_NONE and context.post_handshake_auth:
        raise error(
            f"{argument} would admit clients without a certificate: set post_handshake_auth=False"
        )


def without_added_trust(context: ssl.SSLContext | None) -> ssl.SSLContext | None:
    """Return a program's own context, without the authorities that truststore would add to its CA.

    truststore keeps all settings in an inner, standard context, which then makes the handshakes.
    That applies also if its store looks empty: OpenSSL reads a ``capath`` only during a handshake.
    """
    inner = getattr(context, "_ctx", None)
    if not isinstance(inner, _Original):
        return context
    outer = StandardContext(inner.protocol)
    outer.check_hostname = inner.check_hostname
    outer.verify_mode = inner.verify_mode
    vars(outer)["wrap_bio"] = inner.wrap_bio
    return outer
