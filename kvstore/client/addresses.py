"""Endpoint addresses and TLS options."""

from __future__ import annotations

import codecs
from typing import Final, NamedTuple

import attrs
import grpc

from consensus.runtime.net.addresses import split_address
from consensus.runtime.user_files import read_key_file

DEFAULT_ENDPOINT: Final = "127.0.0.1:2379"


@attrs.frozen(slots=True)
class Tls:
    """TLS options. Files are in PEM format, and are read again for each new connection.

    Args:
        ca_file: certificates to trust; None trusts those of the system.
        cert_file: the client's own certificate, for a server that asks for one.
        key_file: the private key of ``cert_file``. Give both or neither.
        server_name: the name that the server's certificate must carry, if not the endpoint's host.
        ca_pem: certificates to trust, as PEM bytes, instead of ``ca_file``.
        skip_verify: accept any certificate of the server; for tests.

    Raises ``ValueError`` if only one of certificate and key is given.
    """

    ca_file: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    server_name: str | None = None
    ca_pem: bytes | None = None
    skip_verify: bool = False

    def __attrs_post_init__(self) -> None:
        if (self.cert_file is None) != (self.key_file is None):
            raise ValueError("a client certificate needs its key: give both cert_file and key_file")

    def credentials(self) -> grpc.ChannelCredentials:
        """Read the files. Raises ``OSError`` naming the file that cannot be read."""
        return channel_credentials(self, read_files(self))


class PemFiles(NamedTuple):
    """The contents of the files of ``Tls``; None for a file that is not used."""

    ca: bytes | None = None
    key: bytes | None = None
    cert: bytes | None = None


def read_files(tls: Tls) -> PemFiles:
    """Return the present contents of the files; raise ``OSError``."""
    ca = None if tls.ca_pem else _read(tls.ca_file)
    return PemFiles(ca, _read(tls.key_file), _read(tls.cert_file))


def channel_credentials(tls: Tls, files: PemFiles) -> grpc.ChannelCredentials:
    """Return gRPC's form of the options, with these contents of their files."""
    return grpc.ssl_channel_credentials(tls.ca_pem or files.ca, files.key, files.cert)


def _read(path: str | None) -> bytes | None:
    return None if path is None else read_key_file(path).removeprefix(codecs.BOM_UTF8)


@attrs.frozen(slots=True)
class Endpoint:
    """An address as written by the user, and as gRPC needs it."""

    text: str
    target: str
    secure: bool

    @classmethod
    def parse(cls, text: str, tls: bool = False) -> Endpoint:
        """Parse ``host:port``, ``http://host:port``, ``https://host:port`` or ``unix://path``.

        Without a scheme the connection is secure if ``tls`` is true. Raises ``ValueError``
        with a valid example.
        """
        scheme, separator, rest = text.strip().partition("://")
        if not separator:
            scheme, rest = ("https" if tls else "http"), text.strip()
        rest = rest.rstrip("/") if scheme in ("http", "https") else rest
        if scheme in ("unix", "unixs") and rest:
            return cls(text.strip(), f"unix:{rest}", scheme == "unixs")
        if scheme not in ("http", "https"):
            raise ValueError(
                f"endpoint {text!r}: write it as http://host:port or https://host:port"
            )
        try:
            split_address(rest)
        except ValueError:
            host = rest.split("/")[0].split(":")[0] or "127.0.0.1"
            raise ValueError(
                f"endpoint {text!r}: write it as host:port, for example {host}:2379"
            ) from None
        return cls(text.strip(), rest, scheme == "https")
