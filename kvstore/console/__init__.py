"""The web console under ``/ui/``: an ASGI application (``app``) and its files (``assets``).

It reaches the store only through a registry of RPC methods, with the token of the browser's user.
"""
