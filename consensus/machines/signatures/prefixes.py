"""Addresses a request to one machine of a set. Unlike ``encoding``, it needs no codec."""


def prefix_of(name: str) -> bytes:
    """Return the bytes with which requests for the machine ``name`` begin."""
    return f"{name} ".encode()
