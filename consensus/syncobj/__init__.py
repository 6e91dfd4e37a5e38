"""PySyncObj's API on the native engine; see docs/library/PYSYNCOBJ.md.

The modules of this package have PySyncObj's names. The implementation is in the subpackages:
``state`` (calls and snapshots), ``net`` (connections) and ``cluster`` (members, read-only nodes).
"""

from consensus.syncobj.config import _RAFT_STATE, FAIL_REASON, SERIALIZER_STATE, SyncObjConf
from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.decorators import replicated, replicated_sync
from consensus.syncobj.errors import SyncObjException
from consensus.syncobj.net.password import HAS_CRYPTO
from consensus.syncobj.syncobj import SyncObj
from consensus.syncobj.utility import TcpUtility

__all__ = [
    "FAIL_REASON",
    "HAS_CRYPTO",
    "SERIALIZER_STATE",
    "_RAFT_STATE",
    "SyncObj",
    "SyncObjConf",
    "SyncObjConsumer",
    "SyncObjException",
    "TcpUtility",
    "replicated",
    "replicated_sync",
]
