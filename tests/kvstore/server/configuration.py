"""The settings of a member under test."""

from __future__ import annotations

from pathlib import Path

from kvstore.server.config import ServerConfig, load_config


def settings(directory: Path, names: str = "abc") -> ServerConfig:
    cluster = ",".join(f"{name}=http://127.0.0.1:{port}" for port, name in enumerate(names, 1))
    return load_config(
        [
            *("--name", "a", "--data-dir", str(directory), "--initial-cluster", cluster),
            *("--initial-advertise-peer-urls", "http://127.0.0.1:1"),
        ]
    )
