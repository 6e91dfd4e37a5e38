"""Python values as text: arguments, results, snapshots and hashes. See docs/TYPES.md."""

from consensus.codec.classes import ClassTable
from consensus.codec.errors import InvalidValue, NeedsUpgrade
from consensus.codec.hashing import hash_steps
from consensus.codec.levels import Level, level_of
from consensus.codec.reader import read_steps
from consensus.codec.registry import register_type
from consensus.codec.sampling import check_sample
from consensus.codec.snapshot import JsonSnapshot, snapshot_error
from consensus.codec.table import Table
from consensus.codec.values import SCALARS, ValueCodec, dumps_json, dumps_scalar

__all__ = [
    "SCALARS",
    "ClassTable",
    "InvalidValue",
    "JsonSnapshot",
    "Level",
    "NeedsUpgrade",
    "Table",
    "ValueCodec",
    "check_sample",
    "dumps_json",
    "dumps_scalar",
    "hash_steps",
    "level_of",
    "read_steps",
    "register_type",
    "snapshot_error",
]
