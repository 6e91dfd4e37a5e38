"""The types of the keyword arguments that ``Replica.create`` and ``Replica.open`` pass on."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from pathlib import Path

from consensus.engines.native.options import MemberOptions
from consensus.runtime.clock import Clock


class ReplicaOptions(MemberOptions, total=False):
    """The arguments of ``Replica`` that do not describe its member or its group."""

    timeout_s: float
    skip_calls: Sequence[str]
    pause_at: int
    secret: str | bytes | None
    accepted_secret: str | bytes | None
    client_address: str | None
    client_tls: ssl.SSLContext | None
    expect_anonymous_clients: bool
    metrics_address: str | None
    backup_directory: Path | str | None
    backup_interval_s: float | None
    backup_keep: int | None
    backup_upload: str | None
    trial_timeout_s: float
    checking: bool
    clock: Clock | None
    switch_interval_s: float | None
