"""The former place of ``consensus.calls.wire``."""

from consensus.calls.wire import *  # noqa: F403
