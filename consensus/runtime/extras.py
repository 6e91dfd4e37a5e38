"""Names the install command when a package of an optional extra is missing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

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
        missing = MissingExtra(f"{package} is missing: pip install 'raftyard-consensus[{extra}]'")
        missing.name = package
        raise missing from None
