"""The names that tests need to launch clusters of kvstore or etcd."""

from consensus.launcher.cluster import Cluster, MemberProcess, healthy, tail
from kvstore.launcher import Program

__all__ = ["Cluster", "MemberProcess", "Program", "healthy", "tail"]
