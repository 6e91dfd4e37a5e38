"""The former place of ``consensus.remote.wire``."""

from consensus.remote.wire import *  # noqa: F403
