"""The public modules."""

from docs.tools.public import MODULES, PACKAGES, exports

__all__ = ["MODULES", "PACKAGES", "exports"]
