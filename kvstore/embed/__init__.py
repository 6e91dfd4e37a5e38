"""Members of kvstore that run inside a Python program."""

from kvstore.embed.cluster import EmbeddedCluster
from kvstore.embed.member import EmbeddedMember

__all__ = ["EmbeddedCluster", "EmbeddedMember"]
