"""The engine that replicates with PySyncObj. Only this package imports ``pysyncobj``."""

from consensus.runtime.extras import needs_extra
from consensus.runtime.system import require_unix

require_unix("the PySyncObj engine")

with needs_extra("pysyncobj"):
    from consensus.engines.pysyncobj.engine import PySyncObjEngine

__all__ = ["PySyncObjEngine"]
