"""Former location of ``codec.reader``."""

from consensus.machines.codec import TAGGED_TRAILER, read_steps

__all__ = ["TAGGED_TRAILER", "read_steps"]
