"""Creates the engine that ``--engine`` selects, and its directory from a backup.

Each engine is imported when it is created: the modules of the others would slow every start.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consensus.engine import COMMAND_BYTES_MAX, Engine
from consensus.errors import ConfigError
from consensus.runtime.certificates import Certificates
from consensus.transport.network import PeerNetwork
from consensus.transport.peerdial import PEER_DIAL_VARIABLE, read_peer_dial
from kvstore.cluster.identity import Identity
from kvstore.server.config import ServerConfig
from kvstore.version import FEATURE_LEVEL, OLDEST_FEATURE_LEVEL

CHANGES_MEMBERS: Final = frozenset({"native"})
"""Engines whose members can change at run time."""

LOG_BYTES_MAX: Final = 192 * 2**20
"""Limits the memory of the log, and the time that a start needs to read it."""


def build_engine(
    config: ServerConfig,
    identity: Identity,
    directory: Path,
    certificates: Certificates,
    network: PeerNetwork | None = None,
) -> Engine:
    """Return the engine, not yet started; ``directory`` is for its log."""
    if config.engine == "local":
        from consensus.engines.local import LocalEngine

        return LocalEngine(
            identity.node_id,
            feature_level=FEATURE_LEVEL,
            command_bytes_max=max(COMMAND_BYTES_MAX, config.max_request_bytes),
        )
    dial = read_peer_dial(os.environ.get(PEER_DIAL_VARIABLE, ""))
    if config.engine == "native":
        if config.peer_password_file is not None:
            raise ConfigError(
                "--peer-password-file is for --engine pysyncobj; the native engine encrypts peer "
                "connections with https:// peer URLs and --peer-cert-file, --peer-key-file, "
                "--peer-trusted-ca-file"
            )
        from consensus.engines.native import NativeEngine

        return NativeEngine(
            identity.node_id,
            identity.addresses,
            directory,
            cluster=config.cluster_token,
            origin=f"{identity.cluster_id:x}",
            listen=config.peer_urls[0].peer_address,
            network=network,
            election_timeout_ms=config.election_timeout_ms,
            heartbeat_interval_ms=config.heartbeat_interval_ms,
            snapshot_entries=max(2, config.snapshot_count),
            log_bytes_max=LOG_BYTES_MAX,
            dial=dial,
            join=identity.joined,
            contexts=identity.contexts,
            pre_vote=config.pre_vote,
            leader_priority=config.leader_priority,
            strict_reconfig_check=config.strict_reconfig_check,
            learners_max=config.learners_max,
            force_new_cluster=config.force_new_cluster,
            tls_server=certificates.peers_in,
            tls_client=certificates.peers_out,
            feature_level=FEATURE_LEVEL,
            command_bytes_max=max(COMMAND_BYTES_MAX, config.max_request_bytes),
            oldest_feature_level=OLDEST_FEATURE_LEVEL,
        )
    from consensus.engines.pysyncobj import PySyncObjEngine

    return PySyncObjEngine(
        identity.node_id,
        identity.addresses,
        directory,
        listen=config.peer_urls[0].address,
        election_timeout_ms=config.election_timeout_ms,
        heartbeat_interval_ms=config.heartbeat_interval_ms,
        password=_read_password(config.peer_password_file),
        snapshot_entries=max(2, config.snapshot_count),
        dial=dial,
        feature_level=FEATURE_LEVEL,
    )


def _read_password(path: Path | None) -> str | None:
    """Return the password that encrypts connections between PySyncObj members."""
    if path is None:
        return None
    try:
        password = path.read_text().strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "not text"
        raise ConfigError(f"--peer-password-file: cannot read {path}: {reason}") from None
    if not password:
        raise ConfigError(f"--peer-password-file: {path} is empty")
    return password


def restore_engine(
    config: ServerConfig, identity: Identity, directory: Path, chunks: Iterable[bytes]
) -> None:
    """Create an engine's directory from a backup, the same on each member."""
    if config.engine == "native":
        from consensus.engines.native.startup.bootstrap import (
            state_from_backup,
            write_data_directory,
        )

        state = state_from_backup(identity.addresses, identity.contexts, chunks)
        write_data_directory(directory, config.cluster_token, identity.node_id, state)
    elif config.engine == "pysyncobj":
        from consensus.engines.pysyncobj.snapshot_file import write_initial_snapshot

        write_initial_snapshot(directory, sorted(identity.addresses), chunks)
    else:
        raise ConfigError(f"--engine {config.engine} keeps no log on disk to restore into")
