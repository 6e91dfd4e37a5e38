"""Inspects an engine that is given as "module:Name"."""

from __future__ import annotations

import functools
import tempfile
from pathlib import Path

from consensus.engine import Engine
from consensus.errors import ConfigError
from consensus.hosting.deployment.loading import load_engine_factory
from consensus.hosting.start.engines import create_engine
from consensus.settings import MemberSettings


@functools.cache
def sample_engine(name: str) -> Engine:
    """Return an engine that is never started, for its class and its capabilities.

    Raises:
        ConfigError: the name refers to nothing that creates an engine.
    """
    factory = load_engine_factory(name)
    members = {f"n{number}": f"127.0.0.1:{number}" for number in (1, 2, 3)}
    with tempfile.TemporaryDirectory() as parent:
        settings = MemberSettings(
            name="n1", members=members, directory=Path(parent, "n1"), engine=factory
        )
        try:
            return create_engine(settings)
        except Exception as error:
            raise ConfigError(f"{name} creates no engine: {error}") from error
