"""Former location of names in ``consensus.hosting.ports.application``."""

from consensus.hosting.ports.application import SERVE_STATE_VARIABLE, describe

__all__ = ["SERVE_STATE_VARIABLE", "describe"]
