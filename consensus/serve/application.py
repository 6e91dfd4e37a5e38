"""Former location of names in ``consensus.hosting.application``."""

from consensus.hosting.application import SERVE_STATE_VARIABLE, describe

__all__ = ["SERVE_STATE_VARIABLE", "describe"]
