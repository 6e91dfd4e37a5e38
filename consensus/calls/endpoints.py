"""The former place of ``consensus.remote.endpoints``."""

from consensus.remote.endpoints import *  # noqa: F403
