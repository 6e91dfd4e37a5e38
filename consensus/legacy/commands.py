"""Importing this module loads everything that a command in an old log may need.

An import opens files, and an embedded member may have no free descriptor for a while. A command
cannot wait for one, so ``GroupMachine`` imports this module before the first old command.
"""

from consensus.legacy import index_builds, lookups, paths, undo

__all__ = ["index_builds", "lookups", "paths", "undo"]
