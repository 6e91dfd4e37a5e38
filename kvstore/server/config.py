"""The configuration of a server: its settings, checked and completed before anything starts.

The checks are etcd's. Each error names the flag, its value and what is allowed.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import attrs

from consensus.engine import COMMAND_BYTES_LIMIT, COMMAND_BYTES_MAX
from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsFiles
from consensus.settings import EngineFactory
from kvstore.apply.quota import DEFAULT_QUOTA_BYTES
from kvstore.auth.passwords import COST_MAX, COST_MIN
from kvstore.auth.signed import OPTIONS as TOKEN_OPTIONS
from kvstore.flags.definitions import FLAGS
from kvstore.flags.golang import DURATION, parse_duration_s
from kvstore.flags.members import Members, parse_members, same_addresses
from kvstore.flags.sources import Settings, read_settings
from kvstore.flags.urls import Url, parse_urls
from kvstore.server.cores import worker_count
from kvstore.server.discovery.settings import Discovery, SrvDiscovery, read_discovery
from kvstore.server.logrotation import Rotation, parse_rotation
from kvstore.server.logs import STDERR, STDOUT
from kvstore.server.tls.settings import (
    PREFIXES,
    is_automatic,
    read_dialling,
    read_limits,
    read_port,
)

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
    leader_priority: int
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
    workers: int = 0
    enable_v2: bool = False
    extensive_metrics: bool = False
    log_rotation: Rotation | None = None
    discovery: Discovery | None = None
    """If set, ``initial_cluster`` has only this member until the others are discovered."""
    cluster_token_given: bool = False
    peer_client_tls: TlsFiles | None = None
    """For connections to peers, if it differs from ``peer_tls``."""
    verify_peer_source: bool = False
    self_signed: frozenset[str] = frozenset()
    """The ports ("client", "peer") whose certificates the member creates."""
    self_signed_years: int = 1
    engine_factory: EngineFactory | None = None
    """The factory that ``engine`` names, if the program has passed it as an object."""

    @property
    def has_plugin_engine(self) -> bool:
        """Whether ``engine`` is "module:Name"."""
        return self.engine not in ENGINES

    @property
    def id_token(self) -> str:
        """The token from which the IDs of initial members are computed."""
        if self.discovery is None or isinstance(self.discovery, SrvDiscovery):
            return self.cluster_token
        return self.discovery.token

    @property
    def other_peer_urls(self) -> list[Url]:
        """The URLs of the other members in ``initial_cluster``."""
        members = self.initial_cluster.items()
        return [url for name, urls in members if name != self.name for url in urls]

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
    if settings.values.get("listen-client-urls") and "advertise-client-urls" not in settings:
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        )
    advertised = _urls(settings, "advertise-client-urls")
    if "listen-peer-urls" not in settings and "initial-advertise-peer-urls" in settings:
        warnings.append(
            f"--initial-advertise-peer-urls is {settings['initial-advertise-peer-urls']}, and this "
            f"member listens for others on {peer_urls[0].text}: give --listen-peer-urls as well"
        )
    _check_timing(settings)
    data_dir = Path(settings["data-dir"] or f"{name}.etcd")
    discovery = read_discovery(settings, warnings)
    is_restart = not offline and os.path.isdir(data_dir / "member")
    initial_cluster = _initial_cluster(settings, name, is_restart)
    engine = _engine(settings)
    client_tls = peer_tls = TlsFiles()
    if not offline:
        _check_peer_urls(peer_urls)
        limits = read_limits(settings, warnings)
        # Metrics without TLS are usual, and give no access to the data.
        served = (*client_urls, *http_urls, *(url for url in metrics_urls if url.secure))
        client_tls = read_port(settings, "client", served, data_dir, limits, warnings)
        peer_tls = read_port(settings, "peer", peer_urls, data_dir, limits, warnings)
        _check_own_scheme(peer_urls, _urls(settings, "initial-advertise-peer-urls"), warnings)
    quota_bytes = settings["quota-backend-bytes"]
    if quota_bytes > QUOTA_ADVISED_MAX_BYTES:
        warnings.append(f"--quota-backend-bytes={quota_bytes} is more than the advised 8 GiB")
    return ServerConfig(
        name=name,
        data_dir=data_dir,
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
        snapshot_count=settings.or_default("snapshot-count"),
        pre_vote=settings["pre-vote"],
        leader_priority=settings["leader-priority"],
        strict_reconfig_check=settings["strict-reconfig-check"],
        learners_max=settings["max-learners"],
        quota_bytes=quota_bytes or DEFAULT_QUOTA_BYTES,
        max_txn_ops=settings.or_default("max-txn-ops"),
        max_request_bytes=_request_bytes(settings, engine, warnings),
        max_concurrent_streams=min(settings.or_default("max-concurrent-streams"), 2**32 - 1),
        keepalive_interval_s=_keepalive_interval_s(settings),
        keepalive_timeout_s=settings["grpc-keepalive-timeout"],
        gateway=settings["enable-grpc-gateway"],
        cors=frozenset(part.rstrip("/") for part in settings.names("cors")) or frozenset("*"),
        host_whitelist=frozenset(settings.names("host-whitelist")) or frozenset("*"),
        auto_compaction=_auto_compaction(settings, warnings),
        progress_notify_interval_s=_progress_interval_s(settings, warnings),
        auth_token=_auth_token(settings.or_default("auth-token"), warnings),
        auth_token_ttl_s=settings.or_default("auth-token-ttl"),
        bcrypt_cost=_bcrypt_cost(settings, warnings),
        log_level="debug" if settings["debug"] else _one_of(settings, "log-level", LOG_LEVELS),
        log_format=_one_of(settings, "log-format", ("auto", "json", "console")),
        log_outputs=settings.names("log-outputs"),
        ui=_one_of(settings, "ui", ("on", "read-only", "off")),
        workers=worker_count(settings["workers"]),
        enable_v2=settings.values.get("enable-v2", settings["enable-grpc-gateway"]),
        extensive_metrics=_one_of(settings, "metrics", ("basic", "extensive")) == "extensive",
        log_rotation=_log_rotation(settings, warnings),
        discovery=discovery,
        cluster_token_given="initial-cluster-token" in settings,
        peer_client_tls=read_dialling(settings, peer_tls),
        verify_peer_source=not settings["peer-skip-client-san-verification"],
        self_signed=frozenset(port for port in PREFIXES if is_automatic(settings, port)),
        self_signed_years=settings.or_default("self-signed-cert-validity"),
        warnings=tuple(warnings),  # last: the calls above add to them
    )


def _urls(settings: Settings, flag: str, *, optional: bool = False) -> tuple[Url, ...]:
    text = settings.or_default(flag)
    return () if optional and not text else parse_urls(text, flag)


def _one_of(settings: Settings, name: str, allowed: Sequence[str]) -> str:
    value: str = settings.or_default(name).lower()
    if value not in allowed:
        raise ConfigError(f"--{name}: unexpected value {value!r}; one of {', '.join(allowed)}")
    return value


def _engine(settings: Settings) -> str:
    name: str = settings["engine"]
    return name if ":" in name else _one_of(settings, "engine", (*ENGINES, "module:Name"))


def _progress_interval_s(settings: Settings, warnings: list[str]) -> float:
    interval_s: float = settings["watch-progress-notify-interval"]
    if interval_s <= 0:
        return float(FLAGS["watch-progress-notify-interval"].default)
    if interval_s < PROGRESS_INTERVAL_MIN_S:
        warnings.append("--watch-progress-notify-interval is raised to its minimum, 100ms")
    return max(interval_s, PROGRESS_INTERVAL_MIN_S)


def _bcrypt_cost(settings: Settings, warnings: list[str]) -> int:
    cost: int = settings["bcrypt-cost"]
    if COST_MIN <= cost <= COST_MAX:
        return cost
    default: int = FLAGS["bcrypt-cost"].default
    warnings.append(f"--bcrypt-cost={cost} is not from {COST_MIN} to {COST_MAX}: {default} is used")
    return default


def _request_bytes(settings: Settings, engine: str, warnings: list[str]) -> int:
    wanted: int = settings.or_default("max-request-bytes")
    limit = COMMAND_BYTES_MAX if engine == "pysyncobj" else COMMAND_BYTES_LIMIT
    if wanted > limit:
        warnings.append(
            f"--max-request-bytes={wanted} is lowered to {limit}, the limit of --engine {engine}"
        )
    if wanted > REQUEST_ADVISED_MAX_BYTES:
        warnings.append(
            f"--max-request-bytes={wanted} is more than the advised {REQUEST_ADVISED_MAX_BYTES}: "
            "longer requests can cost the cluster its leader"
        )
    return min(wanted, limit)


def _log_rotation(settings: Settings, warnings: list[str]) -> Rotation | None:
    options = "log-rotation-config-json"
    if not settings["enable-log-rotation"]:
        if settings.or_default(options) != FLAGS[options].default:
            warnings.append(f"--{options} has no effect without --enable-log-rotation")
        return None
    if set(settings.names("log-outputs")) <= STDERR | STDOUT:
        warnings.append("--enable-log-rotation has no effect: --log-outputs names no file")
    return parse_rotation(settings[options], warnings)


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


def _initial_cluster(settings: Settings, name: str, is_restart: bool) -> Members:
    """Return the peer URLs of each member by its name."""
    advertised = _urls(settings, "initial-advertise-peer-urls")
    text = settings["initial-cluster"]
    if not text:
        return {name: advertised}
    members = parse_members(text, "initial-cluster")
    if name not in members:
        raise ConfigError(
            f"couldn't find local name {name!r} in the initial cluster configuration "
            f"(--initial-cluster names {', '.join(members)}; set --name to one of them)"
        )
    # After the first start, `member update` changes the URLs.
    if not is_restart and not same_addresses(members[name], advertised):
        raise ConfigError(
            f"--initial-cluster has {name}={','.join(url.text for url in members[name])} but "
            f"--initial-advertise-peer-urls is {','.join(url.text for url in advertised)}; they "
            "must be equal"
        )
    return members


def _check_peer_urls(listen: Sequence[Url]) -> None:
    if len({url.address for url in listen}) < len(listen):
        raise ConfigError("--listen-peer-urls: URLs with and without TLS need different ports")


def _check_own_scheme(listen: Sequence[Url], own: Sequence[Url], warnings: list[str]) -> None:
    """Warn of advertised URLs that work only behind a proxy which adds or removes TLS."""
    warnings.extend(
        f"--initial-advertise-peer-urls has {url.text}, but --listen-peer-urls has no URL "
        f"{'with' if url.secure else 'without'} TLS"
        for url in own
        if all(each.secure != url.secure for each in listen)
    )


def _auth_token(text: str, warnings: list[str]) -> dict[str, str] | None:
    """Return the options of signed tokens, or None for simple tokens."""
    kind, *options = text.split(",")
    if kind == "simple":
        if options:
            warnings.append(f"--auth-token={text}: options have no effect on simple tokens")
        return None
    if kind != "jwt":
        raise ConfigError(f"--auth-token={text}: unexpected value {kind!r}; one of simple, jwt")
    found: dict[str, str] = {}
    for option in options:
        name, equals, value = option.partition("=")
        if not equals or name in found:
            raise ConfigError(
                f"--auth-token: jwt: expected each of {', '.join(TOKEN_OPTIONS)} once at most, as "
                f"NAME=VALUE; got {option!r}"
            )
        if name in TOKEN_OPTIONS:
            found[name] = value
        else:
            warnings.append(
                f"--auth-token: jwt: {name!r} has no effect; known are {', '.join(TOKEN_OPTIONS)}"
            )
    return found


def _auto_compaction(settings: Settings, warnings: list[str]) -> AutoCompaction:
    mode = _one_of(settings, "auto-compaction-mode", ("periodic", "revision"))
    text: str = settings.or_default("auto-compaction-retention")
    wrong = f"--auto-compaction-retention={text} is wrong for mode {mode}: "
    if mode == "revision":
        if text != "0" and DURATION.fullmatch(text):
            warnings.append(f"{wrong}nothing is compacted; give a number of revisions")
            return AutoCompaction(mode)
        if not text.isdecimal():
            raise ConfigError(f"{wrong}expected a number of revisions")
        return AutoCompaction(mode, retention_revisions=int(text))
    if text.isdecimal():
        return AutoCompaction(mode, retention_s=int(text) * 3600.0)
    try:
        retention_s = parse_duration_s(text)
    except ValueError as error:
        raise ConfigError(f"{wrong}{error}, or a number of hours") from None
    if retention_s < 0:
        raise ConfigError(f"{wrong}must not be negative")
    return AutoCompaction(mode, retention_s=retention_s)
