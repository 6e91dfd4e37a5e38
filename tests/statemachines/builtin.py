"""The built-in machines that tests iterate over."""

from __future__ import annotations

from statemachines import (
    Counter,
    Elections,
    Locks,
    Map,
    Queue,
    Register,
    Scheduler,
    Semaphores,
    ServiceRegistry,
)

MACHINES = [
    Counter,
    Elections,
    Locks,
    Map,
    Queue,
    Register,
    Scheduler,
    Semaphores,
    ServiceRegistry,
]
