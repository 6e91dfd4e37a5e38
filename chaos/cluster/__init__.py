"""Runs the members of a target as processes that are connected through proxies."""

from consensus.runtime.system import require_linux

require_linux("chaos")
