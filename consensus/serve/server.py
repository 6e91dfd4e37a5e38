"""Former location of names in ``consensus.hosting.process``."""

from consensus.hosting.process import NodeServer, serve

__all__ = ["NodeServer", "serve"]
