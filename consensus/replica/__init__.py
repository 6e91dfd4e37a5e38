"""``Replica``: a member of a group inside any Python program."""

from consensus.hosting.replica import Replica

__all__ = ["Replica"]
