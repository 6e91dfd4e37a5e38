"""The names that tests need to launch clusters of kvstore or etcd."""

from consensus.launcher.cluster import Cluster, Member, healthy, tail
from kvstore.launcher import Program

__all__ = ["Cluster", "Member", "Program", "healthy", "tail"]
