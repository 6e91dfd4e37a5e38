"""``Replica``: a member of a group inside any Python program."""

from consensus.replica.replica import Replica

__all__ = ["Replica"]
