"""Leaves this process without file descriptors for a while."""

import contextlib
import resource

from tests.consensus.hosting.without_descriptors import (
    LIMITS,
    leave_free,
)


@contextlib.contextmanager
def no_descriptors():
    leave_free(0)
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, LIMITS)
