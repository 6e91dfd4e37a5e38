"""The configuration of a server: its settings, checked and completed before anything starts.

The checks are etcd's. Each error names the flag, its value and what is allowed.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.engine import COMMAND_BYTES_LIMIT, COMMAND_BYTES_MAX
from consensus.errors import ConfigError
from consensus.runtime.ciphers import tls_limits
from consensus.runtime.tls import TlsFiles, check_peer_urls
from kvstore.apply.quota import DEFAULT_QUOTA_BYTES
from kvstore.auth.passwords import COST_MAX, COST_MIN
from kvstore.auth.signed import OPTIONS as TOKEN_OPTIONS
from kvstore.flags.definitions import FLAGS
from kvstore.flags.golang import parse_duration_s
from kvstore.flags.sources import Settings, read_settings
from kvstore.flags.urls import Url, parse_urls

ENGINES: Final = ("native", "pysyncobj", "local")
ELECTION_TIMEOUT_MAX_MS: Final = 50_000
ELECTION_PER_HEARTBEAT: Final = 5
QUOTA_ADVISED_MAX_BYTES: Final = 8 * 1024**3
REQUEST_ADVISED_MAX_BYTES: Final = 10 * 1024**2
PROGRESS_INTERVAL_MIN_S: Final = 0.1
KEEPALIVE_INTERVAL_MIN_S: Final = 1.0
"""The minimum of gRPC's Go server."""
LOG_LEVELS: Final = ("debug", "info", "warn", "error", "dpanic", "panic", "fatal")


@attrs.frozen(slots=True)
class AutoCompaction:
    """The mode is "periodic" or "revision"; a retention of 0 disables automatic compaction."""

    mode: str = "periodic"
    retention_s: float = 0.0
    retention_revisions: int = 0

    @property
    def enabled(self) -> bool:
        """Whether there are automatic compactions."""
        return self.retention_s > 0 or self.retention_revisions > 0


@attrs.frozen(slots=True)
class ServerConfig:
    """The configuration of a server."""

    name: str
    data_dir: Path
    client_urls: tuple[Url, ...]
    http_urls: tuple[Url, ...]
    """The URLs for JSON and HTTP; if empty, ``client_urls`` serve them too."""
    peer_urls: tuple[Url, ...]
    metrics_urls: tuple[Url, ...]
    advertise_client_urls: tuple[str, ...]
    initial_cluster: Mapping[str, tuple[Url, ...]]
    joins: bool
    """Whether ``--initial-cluster-state`` is "existing"."""
    force_new_cluster: bool
    cluster_token: str
    engine: str
    peer_password_file: Path | None
    client_tls: TlsFiles
    peer_tls: TlsFiles
    heartbeat_interval_ms: int
    election_timeout_ms: int
    snapshot_count: int
    pre_vote: bool
    strict_reconfig_check: bool
    learners_max: int
    quota_bytes: int
    max_txn_ops: int
    max_request_bytes: int
    max_concurrent_streams: int
    keepalive_interval_s: float
    keepalive_timeout_s: float
    gateway: bool
    cors: frozenset[str]
    host_whitelist: frozenset[str]
    auto_compaction: AutoCompaction
    progress_notify_interval_s: float
    auth_token: Mapping[str, str] | None
    """Options of signed tokens (see ``kvstore.auth.signed``); None for simple tokens."""
    auth_token_ttl_s: int
    bcrypt_cost: int
    log_level: str
    log_format: str
    log_outputs: tuple[str, ...]
    warnings: tuple[str, ...] = ()
    ui: str = "on"
    """The mode of the web console: "on", "read-only" or "off"."""
    enable_v2: bool = False
    extensive_metrics: bool = False

    @property
    def request_timeout_s(self) -> float:
        """Longest time that a request waits for the cluster, as in etcd."""
        return 5.0 + 2 * self.election_timeout_ms / 1000


def load_config(
    arguments: Sequence[str],
    environment: Mapping[str, str] | None = None,
    *,
    offline: bool = False,
) -> ServerConfig:
    """Return the configuration of a server that is started with ``arguments``."""
    settings = read_settings(arguments, os.environ if environment is None else environment)
    return make_config(settings, offline=offline)


def make_config(settings: Settings, *, offline: bool = False) -> ServerConfig:
    """Check and complete the settings; ``offline``: for the data directory only, without TLS."""
    try:
        return _make_config(settings, offline)
    except ConfigError as error:
        raise settings.with_origin(error) from None


def _make_config(settings: Settings, offline: bool) -> ServerConfig:
    warnings = list(settings.warnings)
    name = settings["name"]
    if not name:
        raise ConfigError("--name must not be empty")
    client_urls = _urls(settings, "listen-client-urls")
    peer_urls = _urls(settings, "listen-peer-urls")
    metrics_urls = _urls(settings, "listen-metrics-urls", optional=True)
    http_urls = _urls(settings, "listen-client-http-urls", optional=True)
    client_addresses = {url.address for url in client_urls}
    for url in http_urls:
        if url.address in client_addresses:
            raise ConfigError(
                f"--listen-client-http-urls: {url.text} is among --listen-client-urls too; "
                "give HTTP a port of its own"
            )
    if "listen-client-urls" in settings and "advertise-client-urls" not in settings:
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        )
    advertised = _urls(settings, "advertise-client-urls")
    if len(peer_urls) > 1:
        raise ConfigError(
            f"--listen-peer-urls: this engine listens on one address, got {len(peer_urls)}"
        )
    if "listen-peer-urls" not in settings and "initial-advertise-peer-urls" in settings:
        warnings.append(
            f"--initial-advertise-peer-urls is {settings['initial-advertise-peer-urls']}, and this "
            f"member listens for others on {peer_urls[0].text}: give --listen-peer-urls as well"
        )
    _check_timing(settings)
    initial_cluster = _initial_cluster(settings, name)
    engine = _one_of(settings, "engine", ENGINES)
    limits = tls_limits(
        settings["tls-min-version"], settings["tls-max-version"], _names(settings["cipher-suites"])
    )
    client_tls = attrs.evolve(TlsFiles.of(settings), limits=limits)
    peer_tls = attrs.evolve(TlsFiles.of(settings, "peer-"), limits=limits)
    if not offline:
        _check_client_tls(client_tls, (*client_urls, *http_urls, *metrics_urls))
        _check_peer_tls(peer_tls, engine, peer_urls, initial_cluster)
    if engine == "local" and len(initial_cluster) > 1:
        raise ConfigError("--engine local is for one member; --initial-cluster names several")
    if engine != "native" and settings["force-new-cluster"]:
        raise ConfigError(f"--force-new-cluster: --engine {engine} cannot change its members")
    quota_bytes = settings["quota-backend-bytes"]
    if quota_bytes > QUOTA_ADVISED_MAX_BYTES:
        warnings.append(f"--quota-backend-bytes={quota_bytes} is more than the advised 8 GiB")
    progress_interval_s = _newer_or_experimental(settings, "watch-progress-notify-interval")
    if progress_interval_s < PROGRESS_INTERVAL_MIN_S:
        raise ConfigError("--watch-progress-notify-interval must be at least 100ms")
    if not COST_MIN <= settings["bcrypt-cost"] <= COST_MAX:
        raise ConfigError(
            f"--bcrypt-cost={settings['bcrypt-cost']} must be from {COST_MIN} to {COST_MAX}"
        )
    for flag in ("auth-token-ttl", "max-request-bytes", "max-txn-ops", "max-concurrent-streams"):
        if settings[flag] == 0:
            raise ConfigError(f"--{flag} must be at least 1")
    request_limit = COMMAND_BYTES_MAX if engine == "pysyncobj" else COMMAND_BYTES_LIMIT
    if settings["max-request-bytes"] > request_limit:
        raise ConfigError(
            f"--max-request-bytes={settings['max-request-bytes']} must be at most {request_limit}: "
            f"--engine {engine} replicates no longer commands"
        )
    if settings["max-request-bytes"] > REQUEST_ADVISED_MAX_BYTES:
        warnings.append(
            f"--max-request-bytes={settings['max-request-bytes']} is more than the advised "
            f"{REQUEST_ADVISED_MAX_BYTES}: longer requests can cost the cluster its leader"
        )
    return ServerConfig(
        name=name,
        data_dir=Path(settings["data-dir"] or f"{name}.etcd"),
        client_urls=client_urls,
        http_urls=http_urls,
        peer_urls=peer_urls,
        metrics_urls=metrics_urls,
        advertise_client_urls=tuple(url.text for url in advertised),
        initial_cluster=initial_cluster,
        joins=_one_of(settings, "initial-cluster-state", ("new", "existing")) == "existing",
        force_new_cluster=settings["force-new-cluster"],
        cluster_token=settings["initial-cluster-token"],
        engine=engine,
        peer_password_file=Path(settings["peer-password-file"])
        if settings["peer-password-file"]
        else None,
        client_tls=client_tls,
        peer_tls=peer_tls,
        heartbeat_interval_ms=settings["heartbeat-interval"],
        election_timeout_ms=settings["election-timeout"],
        snapshot_count=settings["snapshot-count"] or FLAGS["snapshot-count"].default,
        pre_vote=settings["pre-vote"],
        strict_reconfig_check=settings["strict-reconfig-check"],
        learners_max=_newer_or_experimental(settings, "max-learners"),
        quota_bytes=quota_bytes or DEFAULT_QUOTA_BYTES,
        max_txn_ops=settings["max-txn-ops"],
        max_request_bytes=settings["max-request-bytes"],
        max_concurrent_streams=min(settings["max-concurrent-streams"], 2**32 - 1),
        keepalive_interval_s=_keepalive_interval_s(settings),
        keepalive_timeout_s=settings["grpc-keepalive-timeout"],
        gateway=settings["enable-grpc-gateway"],
        cors=_origins(settings["cors"]),
        host_whitelist=frozenset(_names(settings["host-whitelist"])) or frozenset("*"),
        auto_compaction=_auto_compaction(settings),
        progress_notify_interval_s=progress_interval_s,
        auth_token=_auth_token(settings["auth-token"]),
        auth_token_ttl_s=settings["auth-token-ttl"],
        bcrypt_cost=settings["bcrypt-cost"],
        log_level=_one_of(settings, "log-level", LOG_LEVELS),
        log_format=_one_of(settings, "log-format", ("auto", "json", "console")),
        log_outputs=_names(settings["log-outputs"]),
        warnings=tuple(warnings),
        ui=_one_of(settings, "ui", ("on", "read-only", "off")),
        enable_v2=settings["enable-v2"],
        extensive_metrics=_one_of(settings, "metrics", ("basic", "extensive")) == "extensive",
    )


def _urls(settings: Settings, flag: str, *, optional: bool = False) -> tuple[Url, ...]:
    text = settings[flag]
    return () if optional and not text else parse_urls(text, flag)


def _newer_or_experimental(settings: Settings, name: str) -> Any:
    """Return the value of a flag that etcd also has with the prefix "experimental-"."""
    return settings[name if name in settings else f"experimental-{name}"]


def _one_of(settings: Settings, name: str, allowed: Sequence[str]) -> str:
    value: str = settings[name].lower()
    if value not in allowed:
        raise ConfigError(f"--{name}: unexpected value {value!r}; one of {', '.join(allowed)}")
    return value


def _names(text: str) -> tuple[str, ...]:
    """Return the parts of a comma-separated list without empty ones."""
    return tuple(part.strip() for part in text.split(",") if part.strip())


def _origins(text: str) -> frozenset[str]:
    return frozenset(part.rstrip("/") for part in _names(text)) or frozenset("*")


def _keepalive_interval_s(settings: Settings) -> float:
    """Return the idle time before a ping; 0 for no pings, if either duration is 0."""
    interval: float = settings["grpc-keepalive-interval"]
    if interval <= 0 or settings["grpc-keepalive-timeout"] <= 0:
        return 0.0
    return max(interval, KEEPALIVE_INTERVAL_MIN_S)


def _check_timing(settings: Settings) -> None:
    heartbeat, election = settings["heartbeat-interval"], settings["election-timeout"]
    for flag in ("heartbeat-interval", "election-timeout"):
        if settings[flag] == 0:
            raise ConfigError(f"--{flag} must be >0 (set to 0ms)")
    if election < ELECTION_PER_HEARTBEAT * heartbeat:
        raise ConfigError(
            f"--election-timeout[{election}ms] should be at least as 5 times as "
            f"--heartbeat-interval[{heartbeat}ms]"
        )
    if election > ELECTION_TIMEOUT_MAX_MS:
        raise ConfigError(
            f"--election-timeout[{election}ms] is too long, and should be set less than "
            f"{ELECTION_TIMEOUT_MAX_MS}ms"
        )


def _initial_cluster(settings: Settings, name: str) -> dict[str, tuple[Url, ...]]:
    """Return the peer URLs of each member by its name."""
    advertised = _urls(settings, "initial-advertise-peer-urls")
    text = settings["initial-cluster"]
    if not text:
        return {name: advertised}
    pairs: dict[str, list[str]] = {}
    for part in text.split(","):
        if not part.strip():
            continue
        member, equals, url = part.strip().partition("=")
        if not equals or not member or not url:
            raise ConfigError(f"--initial-cluster: expected NAME=PEER_URL, got {part.strip()!r}")
        pairs.setdefault(member, []).append(url)
    members = {
        member: parse_urls(",".join(urls), "initial-cluster") for member, urls in pairs.items()
    }
    owners: dict[str, str] = {}
    for member, urls in members.items():
        for url in urls:
            if url.address in owners:
                raise ConfigError(
                    f"--initial-cluster: {url.text} belongs to both {owners[url.address]} and "
                    f"{member}"
                )
            owners[url.address] = member
    if name not in members:
        raise ConfigError(
            f"couldn't find local name {name!r} in the initial cluster configuration "
            f"(--initial-cluster names {', '.join(members)}; set --name to one of them)"
        )
    ours = {url.address for url in members[name]}
    if ours != {url.address for url in advertised}:
        raise ConfigError(
            f"--initial-cluster has {name}={','.join(url.text for url in members[name])} but "
            f"--initial-advertise-peer-urls is {','.join(url.text for url in advertised)}; they "
            "must be equal"
        )
    return members


def _check_client_tls(files: TlsFiles, listen: Sequence[Url]) -> None:
    """Check that there are certificates exactly if clients use https://."""
    secure = [url for url in listen if url.scheme == "https"]
    if secure and (files.cert is None or files.key is None):
        raise ConfigError(
            "TLS key/cert (--cert-file, --key-file) must be provided for client url "
            f"{secure[0].text} with HTTPS scheme"
        )
    if not secure and not files.empty:
        raise ConfigError(
            f"certificates for clients are given ({', '.join(files.flags)}), but none of the "
            f"client URLs is an https:// URL: nothing would be encrypted on {listen[0].text}"
        )


def _check_peer_tls(
    files: TlsFiles, engine: str, listen: Sequence[Url], members: Mapping[str, tuple[Url, ...]]
) -> None:
    """Check the engine and the certificates against the schemes of the members' URLs."""
    urls = [*listen, *(url for each in members.values() for url in each)]
    secure = [url for url in urls if url.scheme == "https"]
    if engine != "native" and secure and len(secure) == len(urls):
        raise ConfigError(f"--engine {engine} has no TLS between members: {secure[0].text}")
    check_peer_urls(files, [url.text for url in urls])


def _auth_token(text: str) -> dict[str, str] | None:
    """Return the options of signed tokens, or None for simple tokens."""
    kind, *options = text.split(",")
    if kind == "simple":
        if options:
            raise ConfigError(f"--auth-token={text}: simple tokens have no options")
        return None
    if kind != "jwt":
        raise ConfigError(f"--auth-token={text}: unexpected value {kind!r}; one of simple, jwt")
    found: dict[str, str] = {}
    for option in options:
        name, equals, value = option.partition("=")
        if name not in TOKEN_OPTIONS or not equals or name in found:
            raise ConfigError(
                f"--auth-token: jwt: expected each of {', '.join(TOKEN_OPTIONS)} once at most, as "
                f"NAME=VALUE; got {option!r}"
            )
        found[name] = value
    return found


def _auto_compaction(settings: Settings) -> AutoCompaction:
    mode = _one_of(settings, "auto-compaction-mode", ("periodic", "revision"))
    text: str = settings["auto-compaction-retention"]
    wrong = f"--auto-compaction-retention={text} is wrong for mode {mode}: "
    if mode == "revision":
        if not text.isdigit():
            raise ConfigError(f"{wrong}expected a number of revisions")
        return AutoCompaction(mode, retention_revisions=int(text))
    if text.isdigit():
        return AutoCompaction(mode, retention_s=int(text) * 3600.0)
    try:
        retention_s = parse_duration_s(text)
    except ValueError as error:
        raise ConfigError(
            f"{wrong}expected hours, or {error.args[0].removeprefix('expected ')}"
        ) from None
    if retention_s < 0:
        raise ConfigError(f"{wrong}must not be negative")
    return AutoCompaction(mode, retention_s=retention_s)
