"""Ports for tests that can run for a minute or longer.

``free_ports`` protects a port for only a minute. After that, a concurrent test can take the port
while its server restarts. These ports stay reserved until ``conftest.py`` releases them, at the end
of the test module.
"""

from consensus.launcher.ports import ReservedPorts
from consensus.runtime.net.addresses import split_address

RESERVED = ReservedPorts()


def reserved_addresses(count):
    return [RESERVED.reserve() for _ in range(count)]


def reserved_ports(count):
    return [split_address(address)[1] for address in reserved_addresses(count)]
