"""Aliases of ``consensus.runtime.deferred_http1``."""

from consensus.runtime.deferred_http1 import HTTP1_MODULES, Http1

__all__ = ["HTTP1_MODULES", "Http1"]
