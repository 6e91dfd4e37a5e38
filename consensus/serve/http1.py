"""Aliases of ``consensus.runtime.http1``."""

from consensus.runtime.http1 import App, Http1, Http1Server

__all__ = ["App", "Http1", "Http1Server"]
