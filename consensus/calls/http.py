"""The former place of ``consensus.remote.http``."""

from consensus.remote.http import *  # noqa: F403
