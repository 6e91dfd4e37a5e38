"""Former location of ``codec.values``."""

from consensus.machines.codec.errors import InvalidValue
from consensus.machines.codec.values import SCALARS, ValueCodec, dumps_json, dumps_scalar

__all__ = ["SCALARS", "InvalidValue", "ValueCodec", "dumps_json", "dumps_scalar"]
