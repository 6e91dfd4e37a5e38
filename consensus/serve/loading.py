"""Former location of ``consensus.hosting.loading``."""

from consensus.hosting.loading import cluster_token, load_machine

__all__ = ["cluster_token", "load_machine"]
