"""``kvstore convert``: converts the log of a stopped member for another engine.

The new log is written beside the old one, read back, and then takes its place; the old log is kept.
After an interruption no server starts on the directory, and the same command completes it.
"""

from __future__ import annotations

import shutil
from itertools import count
from pathlib import Path
from typing import Final

from consensus.errors import ConfigError, StorageError
from kvstore.cluster.identity import compute_identity
from kvstore.server.config import ServerConfig
from kvstore.server.datadir import DataDirectory, read_engine
from kvstore.server.engines import engine_capabilities

CONVERSIONS: Final = frozenset({("pysyncobj", "native")})
"""The supported (old engine, new engine)."""


def convert(config: ServerConfig) -> str:
    """Convert the log in the data directory for ``config.engine``; return a report."""
    path, wanted = config.data_dir, config.engine
    if not (path / "member").is_dir():
        raise ConfigError(f"--data-dir: {path} holds no member's data")
    identity = compute_identity(config.initial_cluster, config.name, config.cluster_token)
    directory = DataDirectory(path, identity, engine=None)
    engine = directory.engine
    try:
        found = read_engine(engine)
        converted = engine.with_name(f"engine.{wanted}")
        if not engine.exists() and converted.exists():
            converted.rename(engine)
            return f"{path}: finished the conversion to {wanted} that was interrupted"
        if found == wanted:
            return f"{path} is the {wanted} engine's already; nothing was done"
        if not found:
            raise ConfigError(f"--data-dir: {path} holds no log to convert")
        if (found, wanted) not in CONVERSIONS:
            advice = conversion_advice(config, found)
            raise ConfigError(f"there is no conversion from {found} to {wanted}: {advice}")
        partial = engine.with_name(f"engine.{wanted}.part")
        for leftover in (partial, converted):
            shutil.rmtree(leftover, ignore_errors=True)
        partial.mkdir()
        from consensus.engines.conversion import pysyncobj_to_native

        index, term = pysyncobj_to_native(
            engine,
            partial,
            config.cluster_token,
            identity.node_id,
            identity.addresses,
            identity.contexts,
        )
        partial.rename(converted)
        directory.sync()
        kept = _unused_name(engine.with_name(f"engine.{found}"))
        engine.rename(kept)
        converted.rename(engine)
        directory.sync()
    except OSError as error:
        raise StorageError(f"cannot convert {path}: {error}") from None
    finally:
        directory.close()
    return (
        f"{path}: converted from {found} to {wanted}; the log ends at index {index} of term "
        f"{term}. The old log is kept in {kept}; remove it when the cluster runs"
    )


def conversion_advice(config: ServerConfig, found: str) -> str:
    """Return how a member with these settings can use its directory of engine ``found``."""
    path = config.data_dir
    wanted = config.engine
    renamed = ""
    if config.has_plugin_engine and ":" in found:
        record = path / "member" / "engine" / "identity.json"
        renamed = f". If the engine was only renamed, correct its name in {record}"
    if wanted != "pysyncobj" and not engine_capabilities(config).initial_state:
        return (
            f"start the members with --engine {found}, and copy the keys to a new cluster with "
            f"`etcdctl make-mirror`{renamed}"
        )
    advice = (
        f"to change the engine, start the members with --engine {found}, run `kvctl snapshot save "
        f"FILE`, and make new data directories with `kvctl snapshot restore FILE --engine {wanted}`"
    )
    if (found, wanted) in CONVERSIONS:
        advice += f". Or stop all members, and run `kvstore convert --to {wanted}` with their flags"
    return advice + renamed


def _unused_name(path: Path) -> Path:
    unused = path
    for number in count(1):
        if not unused.exists():
            break
        unused = path.with_name(f"{path.name}.{number}")
    return unused
