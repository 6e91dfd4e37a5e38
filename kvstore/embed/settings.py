"""Translates the arguments of an embedded member into the configuration of a server."""

from __future__ import annotations

import difflib
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.errors import ConfigError, StorageError
from consensus.launcher.ports import ReservedPorts, is_in_use
from kvstore.flags.definitions import FLAGS
from kvstore.flags.golang import UsageError
from kvstore.flags.sources import Settings, read_settings
from kvstore.server.config import ServerConfig, make_config

_LOGGING: Final = "logging belongs to the program; configure the loggers kvstore and consensus"
_PRINTS: Final = "it prints a text and ends the process"
NEED_A_PROCESS: Final = {
    "workers": "workers are further processes; run the kvstore command to use them",
    "debug": _LOGGING,
    "log-level": _LOGGING,
    "log-format": _LOGGING,
    "log-outputs": _LOGGING,
    "enable-log-rotation": _LOGGING,
    "log-rotation-config-json": _LOGGING,
    "version": _PRINTS,
    "help": _PRINTS,
    "h": _PRINTS,
}
"""The settings that must keep their defaults, with the reasons."""

NAME_OTHER_MEMBERS: Final = ("initial-cluster", "discovery", "discovery-srv", "discovery-token")


def embedded_config(
    flags: Sequence[str],
    options: Mapping[str, Any],
    environment: Mapping[str, str],
    cleanup: ExitStack,
    former_url: str = "",
) -> ServerConfig:
    """Return the configuration; ``cleanup`` releases its free ports and temporary data.

    ``former_url`` is the endpoint of the member's last run, to which its clients reconnect.
    """
    arguments = list(flags)
    arguments += [_to_flag(name, value) for name, value in options.items() if value is not None]
    try:
        settings = read_settings(arguments, environment)
    except UsageError as error:
        raise ConfigError(str(error)) from None
    for name, reason in NEED_A_PROCESS.items():
        if settings[name] not in (FLAGS[name].default, "", "0"):
            refusal = ConfigError(f"an embedded member cannot use --{name}: {reason}")
            raise settings.with_origin(refusal)
    values = {**_defaults(settings, cleanup, former_url), **settings.values, "workers": "0"}
    config = make_config(attrs.evolve(settings, values=values))
    if any(url.port == 0 and not url.is_unix for url in config.client_urls):
        raise ConfigError("--listen-client-urls has port 0; omit the setting to get a free port")
    engine = options.get("engine")
    is_factory = callable(engine) and config.engine == _to_text(engine)
    return attrs.evolve(
        config,
        data_dir=config.data_dir.absolute(),  # The program may change its working directory.
        engine_factory=engine if is_factory else None,
    )


def temporary_directory(cleanup: ExitStack) -> Path:
    """Return a new directory, which only ``cleanup`` removes.

    ``TemporaryDirectory`` would also be removed at the exit of a forked child.
    """
    try:
        directory = tempfile.mkdtemp(prefix="kvstore-")
    except OSError as error:
        raise StorageError(f"cannot create a temporary directory: {error}") from None
    cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
    return Path(directory)


def free_url(cleanup: ExitStack, *, secure: bool = False) -> str:
    """Return a URL on loopback, whose port is reserved until ``cleanup`` closes."""
    ports = ReservedPorts()
    cleanup.callback(ports.release)
    return f"{'https' if secure else 'http'}://{ports.reserve()}"


def _defaults(settings: Settings, cleanup: ExitStack, former_url: str) -> dict[str, str]:
    """Return the defaults that differ from those of the command."""
    defaults: dict[str, str] = {}
    if settings.is_from_file:
        return defaults
    if "advertise-client-urls" not in settings:
        secure = bool(settings["cert-file"] or settings["auto-tls"])
        urls = settings.values.get("listen-client-urls")
        urls = urls or _if_free(former_url) or free_url(cleanup, secure=secure)
        defaults["listen-client-urls"] = urls
        defaults["advertise-client-urls"] = urls
    if any(settings[name] for name in NAME_OTHER_MEMBERS):
        # Other members depend on this member's address, its log and its votes.
        return defaults
    is_temporary = "data-dir" not in settings
    if is_temporary:
        defaults["data-dir"] = str(temporary_directory(cleanup) / "data")
    if "listen-peer-urls" not in settings and "initial-advertise-peer-urls" not in settings:
        defaults["listen-peer-urls"] = free_url(cleanup)
        # The member's ID follows from the advertised URL, so lasting data need a constant URL.
        if is_temporary:
            defaults["initial-advertise-peer-urls"] = defaults["listen-peer-urls"]
    return defaults


def _if_free(url: str) -> str:
    return url if url and not is_in_use(url.partition("://")[2]) else ""


def _to_flag(keyword: str, value: Any) -> str:
    name = keyword.replace("_", "-")
    if name not in FLAGS:
        similar = difflib.get_close_matches(name, FLAGS, 1)
        advice = f"; did you mean {similar[0].replace('-', '_')}?" if similar else ""
        raise ConfigError(f"kvstore has no setting {keyword!r}{advice}")
    if FLAGS[name].kind == "duration" and isinstance(value, int | float):
        return f"--{name}={value:f}s"
    return f"--{name}={_to_text(value)}"


def _to_text(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f}s"
    if isinstance(value, Mapping):
        return ",".join(f"{name}={url}" for name, url in value.items())
    if isinstance(value, list | tuple | set | frozenset):
        return ",".join(map(str, value))
    if callable(value):
        named = value if hasattr(value, "__qualname__") else type(value)
        return f"{named.__module__}:{named.__qualname__}"
    return str(value)
