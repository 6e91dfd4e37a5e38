"""Former location of ``consensus.hosting.program.loading``."""

from consensus.hosting.program.loading import cluster_token, load_machine

__all__ = ["cluster_token", "load_machine"]
