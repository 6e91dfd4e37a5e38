"""Untyped calls to a ``MethodMachine``. In new code, use ``consensus.proxy``."""

from consensus.calls.handle import Handle, propose_with_retries
from consensus.calls.retries import RETRY_S as RETRY_S

__all__ = ["Handle", "propose_with_retries"]
