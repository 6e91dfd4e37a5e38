"""The descriptor pool of kvstore's messages.

Other clients of etcd define the same names, such as ``mvccpb.KeyValue``, in protobuf's default
pool. A pool refuses a second definition, so a program could not import such a client and kvstore.
"""

from typing import Any, Final

from google.protobuf import descriptor_pool

POOL: Final[Any] = descriptor_pool.DescriptorPool()
