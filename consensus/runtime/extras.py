"""Names the install command when a package of an optional extra is missing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from consensus.errors import ConfigError


class MissingExtra(ConfigError, ModuleNotFoundError):
    """An optional dependency is not installed."""


@contextmanager
def needs_extra(extra: str) -> Iterator[None]:
    """Raise ``MissingExtra`` if an import in the block does not find its package."""
    try:
        yield
    except ModuleNotFoundError as error:
        package = (error.name or "consensus").partition(".")[0]
        if package == "consensus":
            raise
        missing = MissingExtra(f"{package} is missing: pip install {_requirement(extra, package)}")
        missing.name = package
        raise missing from None


def _requirement(extra: str, package: str) -> str:
    """Return what to install. Both distributions own the same files, so it never adds the other."""
    from importlib import metadata

    for name in ("raftyard", "raftyard-consensus"):
        with suppress(metadata.PackageNotFoundError):
            if extra in (metadata.metadata(name).get_all("Provides-Extra") or ()):
                return f"'{name}[{extra}]'"
    return package
