"""Names of nodes."""

from __future__ import annotations

from typing import Any

from consensus.runtime.net.addresses import split_address
from consensus.syncobj.dns_resolver import globalDnsResolver


class Node:
    """A node. Nodes with the same ``id`` are equal; keyword arguments become attributes."""

    def __init__(self, id: str, **kwargs: Any) -> None:
        self._id = id
        vars(self).update(kwargs)

    @property
    def id(self) -> str:
        return self._id

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Node) and other.id == self.id

    def __hash__(self) -> int:
        return hash(self.id)

    def __str__(self) -> str:
        return str(self.id)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id!r})"


class TCPNode(Node):
    """A node whose id is its address. Raises ``ValueError`` unless that is "host:port"."""

    def __init__(self, address: str, **kwargs: Any) -> None:
        address = str(address).strip()
        split_address(address)
        super().__init__(address, **kwargs)

    @property
    def address(self) -> str:
        return self._id

    @property
    def host(self) -> str:
        return split_address(self._id)[0]

    @property
    def port(self) -> int:
        return split_address(self._id)[1]

    @property
    def ip(self) -> str | None:
        """An address of the host; None if its name cannot be resolved."""
        return globalDnsResolver().resolve(self.host)
