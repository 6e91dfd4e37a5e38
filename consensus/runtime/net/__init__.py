"""Addresses, sockets, connections and HTTP/1.1, with their limits."""
