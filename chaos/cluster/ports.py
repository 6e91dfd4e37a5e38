"""TCP ports for the processes of a run."""

from consensus.launcher.ports import HOST, ReservedPorts, free_ports, is_in_use

__all__ = ["HOST", "ReservedPorts", "free_ports", "is_in_use"]
