"""Injectors that apply faults to real processes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from chaos.nemesis.faults import FAULT_TYPES
from chaos.nemesis.injectors.admin import Compact, Defragment, Snapshot, Transfer
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.injectors.bursts import Burst
from chaos.nemesis.injectors.clocks import Skew, SkewedRestart, Strobe
from chaos.nemesis.injectors.disks import Damage, FailingDisk, PowerLoss, Wipe
from chaos.nemesis.injectors.hosts import BadAnswers, DeadHost, DroppedPackets, HangingName
from chaos.nemesis.injectors.membership import AddMember, RemoveMember
from chaos.nemesis.injectors.network import Flap, Partition, Stall, Toxic
from chaos.nemesis.injectors.processes import (
    Failpoint,
    Kill,
    Pause,
    RestartLoop,
    RollingRestart,
    Starve,
)
from chaos.nemesis.injectors.workers import FailingWorkers

_CLASSES: Final[Mapping[str, type[Injector]]] = {
    "net.partition": Partition,
    "net.stall": Stall,
    "net.flap": Flap,
    "host.partition": DroppedPackets,
    "host.crash": DeadHost,
    "host.move": DeadHost,
    "dns.slow": BadAnswers,
    "dns.dead_address": BadAnswers,
    "dns.hang": HangingName,
    "worker.kill": FailingWorkers,
    "worker.hang": FailingWorkers,
    "worker.main_hang": Pause,
    "proc.kill": Kill,
    "proc.pause": Pause,
    "proc.starve": Starve,
    "proc.restart_loop": RestartLoop,
    "proc.rolling_restart": RollingRestart,
    "proc.failpoint": Failpoint,
    "disk.power_loss": PowerLoss,
    "disk.bit_flip": Damage,
    "disk.truncate": Damage,
    "disk.wipe": Wipe,
    "clock.skew": Skew,
    "clock.restart": SkewedRestart,
    "clock.strobe": Strobe,
    "admin.compact": Compact,
    "admin.defragment": Defragment,
    "admin.snapshot": Snapshot,
    "admin.transfer": Transfer,
    "member.add": AddMember,
    "member.remove": RemoveMember,
    "load.burst": Burst,
    **dict.fromkeys(FailingDisk.SETTINGS, FailingDisk),
}

INJECTORS: Final[Mapping[str, type[Injector]]] = {
    kind: _CLASSES.get(kind, Toxic) for kind in FAULT_TYPES
}
"""The injector of each fault type."""
