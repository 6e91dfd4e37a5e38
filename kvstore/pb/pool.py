"""The descriptor pool of kvstore's messages.

Other clients of etcd define the same names, such as ``mvccpb.KeyValue``, in protobuf's default
pool. A pool refuses a second definition, so a program could not import such a client and kvstore.
"""

from typing import Any, Final

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper

POOL: Final[Any] = descriptor_pool.DescriptorPool()


def define_names(file: Any, module: str, names: dict[str, Any]) -> None:
    """Add the messages, enums and services of a file to the ``names`` of its generated module.

    With protobuf's Python implementation, protobuf's own builder adds them to the default pool too.
    """
    for name, service in file.services_by_name.items():
        names[f"_{name.upper()}"] = service
    for name, enum in file.enum_types_by_name.items():
        names[f"_{name.upper()}"] = enum
        names[name] = EnumTypeWrapper(enum)
        names.update(names[name].items())
    for name, message in file.message_types_by_name.items():
        names[name] = _message_class(message, module)


def _message_class(message: Any, module: str) -> type:
    result: type = message_factory.GetMessageClass(message)
    result.__module__ = module  # for pickle
    for nested in message.nested_types:
        setattr(result, nested.name, _message_class(nested, module))
    return result
