"""The names that tests need to launch clusters of kvstore or etcd."""

import struct
from pathlib import Path

import attrs

from consensus.launcher.cluster import Cluster, MemberProcess, healthy, tail
from consensus.runtime.clock import CLOCK_FILE, CLOCK_FILE_VARIABLE
from kvstore.launcher import Program

__all__ = ["Clocked", "Cluster", "MemberProcess", "Program", "healthy", "tail"]


class Clocked(Cluster):
    """A cluster in which each member has its own wall clock, set by the test."""

    def clock(self, member: MemberProcess) -> Path:
        """Return the file that shifts a member's clock and counts its readings."""
        return member.log.with_suffix(".clock")

    def launch(self, member: MemberProcess) -> None:
        """See ``Cluster``."""
        self.clock(member).write_bytes(CLOCK_FILE.pack(0, 0))
        program = self.program
        clock = {CLOCK_FILE_VARIABLE: str(self.clock(member))}
        self.program = attrs.evolve(program, environment=clock)
        super().launch(member)
        self.program = program

    def shift(self, member: MemberProcess, by_ms: int) -> None:
        """Shift a member's clock."""
        with self.clock(member).open("r+b") as file:
            file.write(struct.pack("<q", by_ms))

    def readings(self, member: MemberProcess) -> int:
        """Return how often a member has read its clock."""
        return int(CLOCK_FILE.unpack(self.clock(member).read_bytes())[1])
