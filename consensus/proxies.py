"""Proxies; see ``consensus.calls``."""

from consensus.calls.channels import Arguments, Channel
from consensus.calls.options import CallOptions
from consensus.calls.proxies import Machine, ProxyMethod, create_proxy, proxy, with_options

__all__ = [
    "Arguments",
    "CallOptions",
    "Channel",
    "Machine",
    "ProxyMethod",
    "create_proxy",
    "proxy",
    "with_options",
]
