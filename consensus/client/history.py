"""What the connections of one client have found out about an endpoint."""

from __future__ import annotations

import math

from consensus.runtime.net.resolver import AddressOrder


class EndpointHistory(AddressOrder):
    """Threads share it without a lock: a lost update costs at most one more attempt or dial."""

    def __init__(self, endpoint: str) -> None:
        super().__init__()
        self.endpoint = endpoint
        self.generation = 0
        """Connections of another generation are retired."""
        self.silent_s = -math.inf
        """When a connection was last found silent."""
        self.silent_checks_max = 0
        """The doubled limit of silence, from when calls leave a connection until an answer."""
        self.too_slow_until_s = -math.inf
        """The deadline of the calls that last left because their upload could not finish."""
        self.examined_s = -math.inf
        """When ``refuses_requests`` last returned, with the result ``refuses``."""
        self.refuses = False
