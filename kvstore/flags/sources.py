"""Reads the server's settings from flags, ``ETCD_*`` variables or a file.

A setting is text until its flag parses it. Errors and warnings name the variable, or the file and
the line, where it was set.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.errors import ConfigError
from kvstore.flags.definitions import FLAGS, KNOWN, OLD_NAMES, RawSetting, Support
from kvstore.flags.golang import UsageError, is_octal, parse_flags, shorten

ENVIRONMENT_PREFIX: Final = "ETCD_"
ENVIRONMENT_OTHERS: Final = frozenset({"ETCD_UNSUPPORTED_ARCH"})
SECRET: Final = re.compile("PASS|SECRET|TOKEN|KEY|USER")
"""Parts of the names of variables whose values are not logged."""
MESSAGE_MAX: Final = 2_000
FLAG_IN_TEXT: Final = re.compile(r"--([a-z0-9-]+)")


@attrs.frozen(slots=True)
class Settings:
    """The parsed settings by flag name; ``[]`` returns the default of one that is not set.

    ``origins`` has the variables and file positions of settings that are no flags.
    """

    values: Mapping[str, Any]
    warnings: tuple[str, ...]
    origins: Mapping[str, str]
    is_from_file: bool = False

    def __contains__(self, name: str) -> bool:
        return name in self.values

    def __getitem__(self, name: str) -> Any:
        return self.values[name] if name in self.values else FLAGS[name].default

    def or_default(self, name: str) -> Any:
        """Return a setting for which 0 or an empty text means the default."""
        return self[name] or FLAGS[name].default

    def names(self, name: str) -> tuple[str, ...]:
        """Return the parts of a comma-separated list without empty ones."""
        return tuple(part.strip() for part in self[name].split(",") if part.strip())

    def with_origin(self, error: ConfigError) -> ConfigError:
        """Add the origin of the first flag in the text of an error."""
        text = shorten(str(error), MESSAGE_MAX)
        named = next((name for name in FLAG_IN_TEXT.findall(text) if name in self.origins), None)
        return ConfigError(text if named is None else f"{text} ({self.origins[named]})")


def read_settings(arguments: Sequence[str], environment: Mapping[str, str]) -> Settings:
    """Read the settings; with ``--config-file`` only those of the file."""
    given, rest = parse_flags(arguments, KNOWN)
    if rest:
        raise UsageError(
            f"{shorten(rest[0])!r} is not a valid flag (flags begin with a dash; a boolean "
            "takes its value with `=`)"
        )
    warnings: list[str] = []
    settings = _from_environment(environment, warnings)
    flags = {name: RawSetting(text) for name, text in given.items()}
    chosen = flags.get("config-file") or settings.get("config-file")
    if chosen and chosen.text:
        others = sorted((flags.keys() | settings.keys()) - {"config-file"})
        if others:
            warnings.append(
                "--config-file is given, so these flags and variables are ignored: "
                + ", ".join(others)
            )
        # Imported here because a start without a file is faster without YAML.
        from kvstore.flags.configfile import read_config_file

        settings = read_config_file(Path(chosen.text), warnings)
        return attrs.evolve(_parse_all(settings, warnings), is_from_file=True)
    return _parse_all(settings | flags, warnings)


def _from_environment(environment: Mapping[str, str], warnings: list[str]) -> dict[str, RawSetting]:
    found: dict[str, RawSetting] = {}
    for variable, text in environment.items():
        if not variable.startswith(ENVIRONMENT_PREFIX) or variable in ENVIRONMENT_OTHERS:
            continue
        name = variable.removeprefix(ENVIRONMENT_PREFIX).lower().replace("_", "-")
        if name in FLAGS:
            if text.strip():
                found[name] = RawSetting(text, variable)
        else:
            shown = "..." if SECRET.search(variable.upper()) else shorten(text)
            warnings.append(f"unrecognized environment variable {variable}={shown}")
    return found


def _parse_all(settings: Mapping[str, RawSetting], warnings: list[str]) -> Settings:
    values: dict[str, Any] = {}
    origins = {name: each.origin for name, each in settings.items() if each.origin}
    for name, setting in settings.items():
        flag, text = FLAGS[name], setting.text
        where = f" ({setting.origin})" if setting.origin else ""
        try:
            value = flag.parse(text)
        except ValueError as error:
            raise ConfigError(
                f"invalid value {shorten(text)!r} for --{name}: {error}{where}"
            ) from None
        if flag.kind in ("int", "uint") and is_octal(text.strip()):
            warnings.append(
                f"--{name}={text.strip()} is {value}: with a zero in front it is octal, as in etcd"
                f"{where}"
            )
        if flag.kind == "string" and len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
            shown = "..." if name in ("discovery-user", "discovery-password") else shorten(value)
            warnings.append(
                f"--{name}={shown} has quotation marks, which belong to the value: a "
                f"shell removes them, docker's --env-file does not{where}"
            )
        if flag.support is Support.USED:
            values[name] = value
        elif value != flag.default:
            warnings.append(f"--{name} has no effect: {flag.reason}")
    for old, new in OLD_NAMES.items():
        if old in values and values.get(new, "") == "":
            values[new] = values[old]
    return Settings(values, tuple(warnings), origins)
