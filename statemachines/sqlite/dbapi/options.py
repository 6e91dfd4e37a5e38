"""The arguments of ``connect``, and the clients that the connections of a process share."""

from __future__ import annotations

import sqlite3
import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, TypedDict
from urllib.parse import parse_qsl, unquote

import attrs

from consensus import SyncClient, proxy
from consensus.errors import ConfigError
from consensus.plugins import call_in_children, channel_of, client_proxy
from consensus.runtime.user_files import read_key_file
from statemachines.sqlite.database import Database

CALL_TIMEOUT_S_MIN: Final = 5.0
"""A call has at least this time, which covers an election, however short ``timeout`` is."""

LEGACY_TRANSACTION_CONTROL: Final = -1
"""The default for ``autocommit``: as in ``sqlite3``, ``isolation_level`` controls transactions."""

_SCHEMES: Final = {"raftyard": "", "raftyards": "https://", "http": "http://", "https": "https://"}
_IDLE_CLIENTS_MAX: Final = 4
_WITHOUT_EFFECT: Final = {"check_same_thread", "cached_statements"}
"""Programs that were written for ``sqlite3`` pass these options."""
_SWITCHES: Final = {
    **dict.fromkeys(["1", "on", "true", "yes"], True),
    **dict.fromkeys(["0", "off", "false", "no"], False),
}


class Keywords(TypedDict, total=False):
    """The keyword arguments of ``connect``."""

    name: str | None
    transactions: str
    reads: str
    isolation_level: str | None
    autocommit: bool | int
    timeout: float
    lease_s: float
    foreign_keys: bool | None
    detect_types: int
    secret: str | bytes | None
    secret_file: Path | str | None
    cacert: Path | str | None
    cert: Path | str | None
    key: Path | str | None
    check_same_thread: bool
    cached_statements: int


def checked_level(level: str | None) -> str | None:
    """Return an isolation level in upper case."""
    if level is None or str(level).upper() in ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"):
        return level and level.upper()
    raise ValueError(f"isolation_level must be None, 'DEFERRED' or 'IMMEDIATE', not {level!r}")


def switch(value: Any) -> bool | None:
    """Return the meaning of a value such as ``ON``, or None."""
    return _SWITCHES.get(str(value).lower())


def checked_autocommit(value: Any) -> bool | int:
    """Return True, False or ``LEGACY_TRANSACTION_CONTROL``."""
    if str(value) == str(LEGACY_TRANSACTION_CONTROL):
        return LEGACY_TRANSACTION_CONTROL
    if (is_on := switch(value)) is None:
        raise ValueError(
            f"autocommit must be True, False or LEGACY_TRANSACTION_CONTROL, not {value!r}"
        )
    return is_on


def _transactions(value: str) -> str:
    if value not in ("serializable", "sqlite3"):
        raise ValueError(f"transactions must be 'serializable' or 'sqlite3', not {value!r}")
    return value


def _reads(value: str) -> str:
    if value not in ("linearizable", "local"):
        raise ValueError(f"reads must be 'linearizable' or 'local', not {value!r}")
    return value


def _foreign_keys(value: Any) -> bool | None:
    if value is not None and switch(value) is None:
        raise ValueError(f"foreign_keys must be true or false, not {value!r}")
    return switch(value)


@attrs.frozen
class Options:
    """See ``connect``."""

    name: str | None = None
    transactions: str = attrs.field(default="serializable", converter=_transactions)
    reads: str = attrs.field(default="linearizable", converter=_reads)
    isolation_level: str | None = attrs.field(default="DEFERRED", converter=checked_level)
    autocommit: bool | int = attrs.field(
        default=LEGACY_TRANSACTION_CONTROL, converter=checked_autocommit
    )
    timeout: float = attrs.field(default=30.0, converter=float, validator=attrs.validators.ge(0))
    lease_s: float = attrs.field(
        default=10.0,
        converter=float,
        validator=[attrs.validators.ge(0.01), attrs.validators.le(86_400)],
    )
    foreign_keys: bool | None = attrs.field(default=None, converter=_foreign_keys)
    detect_types: int = attrs.field(default=0, converter=int)
    secret: str | bytes | None = attrs.field(default=None, repr=False)
    secret_file: Path | str | None = None
    cacert: Path | str | None = None
    cert: Path | str | None = None
    key: Path | str | None = None

    @property
    def reads_locally(self) -> bool:
        return self.reads == "local"

    @property
    def call_timeout_s(self) -> float:
        return max(self.timeout, CALL_TIMEOUT_S_MIN)


def resolve(target: Any, keywords: Keywords, user: object) -> tuple[Database, Options]:
    """Return the proxy and the options of a connection. A shared client stays open for ``user``.

    Raises:
        sqlite3.InterfaceError: the URL or an option is wrong, or a file cannot be used.
    """
    if unknown := keywords.keys() - Keywords.__annotations__.keys():
        raise TypeError(f"connect() got an unexpected keyword argument {min(unknown)!r}")
    try:
        given: dict[str, Any] = dict(keywords)
        if isinstance(target, str):
            target, from_url = _parse_url(target)
            given = from_url | {
                name: value
                for name, value in given.items()
                if value is not None or name == "isolation_level"
            }
        if given.get("transactions") == "sqlite3":
            given.setdefault("isolation_level", "")  # the name of DEFERRED in ``sqlite3``
        options = Options(**{name: given[name] for name in given.keys() - _WITHOUT_EFFECT})
        if isinstance(target, list | tuple):
            target = _CLIENTS.get(target, options, user)
    except (ValueError, ConfigError, OSError) as error:
        raise sqlite3.InterfaceError(f"cannot connect: {error}") from None
    if hasattr(target, "transaction_commit"):
        if options.name not in (None, own := channel_of(target, "connect")[0].target.name):
            raise sqlite3.InterfaceError(
                f"cannot connect: the proxy is for {own}, not {options.name}. Omit the name"
            )
        return client_proxy(target, options.call_timeout_s), options
    return proxy(target, Database, options.name, timeout_s=options.call_timeout_s), options


def url_options(query: str) -> dict[str, Any]:
    """Return the keywords of ``connect`` in the part of a URL after its question mark."""
    options: dict[str, Any] = dict(parse_qsl(query, keep_blank_values=True))
    if unknown := options.keys() - Keywords.__annotations__.keys():
        known = ", ".join(Keywords.__annotations__)
        raise ValueError(f"the URL has the option {min(unknown)!r}; the options are {known}")
    if options.get("isolation_level", "").lower() in ("none", "autocommit"):
        options["isolation_level"] = None
    return options


def _parse_url(url: str) -> tuple[list[str], dict[str, Any]]:
    url, _, query = url.partition("?")
    options = url_options(query)
    if url.count("://") > 1:
        return url.split(","), options
    scheme, _, rest = url.rpartition("://")
    if scheme and scheme not in _SCHEMES:
        raise ValueError(f"the URL must begin with raftyard:// or raftyards://, not {scheme}://")
    hosts, _, name = rest.partition("/")
    if "@" in hosts:
        raise ValueError("the URL has no user or password: use secret_file, or certificates")
    if name:
        options["name"] = unquote(name)
    return [_SCHEMES.get(scheme, "") + host.strip() for host in hosts.split(",") if host], options


class _Clients:
    """One client for each group and credentials, because each has a thread and a connection."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._clients: dict[object, tuple[SyncClient, weakref.WeakSet[object]]] = {}
        call_in_children(self._replace_lock)

    def _replace_lock(self) -> None:
        self._lock = threading.Lock()

    def get(self, endpoints: Sequence[str], options: Options, user: object) -> SyncClient:
        secret = options.secret
        if options.secret_file is not None:
            secret = read_key_file(options.secret_file).strip()
        name = (*endpoints, secret, options.cacert, options.cert, options.key)
        with self._lock:
            if name in self._clients:
                client, users = self._clients.pop(name)
            else:
                users = weakref.WeakSet()
                client = SyncClient(
                    endpoints,
                    secret=secret,
                    cacert=options.cacert,
                    cert=options.cert,
                    key=options.key,
                )
            users.add(user)
            self._clients[name] = client, users
            idle = [name for name, (_, users) in self._clients.items() if not users]
            surplus = [self._clients.pop(name)[0] for name in idle[:-_IDLE_CLIENTS_MAX]]
        for each in surplus:
            each.close()
        return client


_CLIENTS: Final = _Clients()
