"""Former location of ``codec.snapshot``."""

from consensus.machines.codec.snapshot import JsonSnapshot, snapshot_error

__all__ = ["JsonSnapshot", "snapshot_error"]
