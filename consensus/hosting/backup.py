"""Former location of ``consensus.backup.file``."""

from consensus.backup.file import *  # noqa: F403
